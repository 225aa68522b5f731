"""Records the peer messages."""

import sys
from pathlib import Path

from raftkv.codec import handshake, peer_messages
from tests.compat.old.messages import record

if __name__ == "__main__":
    record(Path(sys.argv[1]), peer_messages.PeerMessage, peer_messages.stream_of, handshake.KIND_MESSAGE)
