"""Embeds a node and writes to a dict until SIGTERM: `embedded_dict.py SETTINGS_FILE`. It runs on older releases too.

It appends each acknowledged key to the file `keys` beside its settings. Any error ends it.
"""

import signal
import sys
import threading
import uuid
from pathlib import Path

import raftkv


def main(settings):
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=stopping.set).start())
    with settings.with_name("keys").open("a", buffering=1) as keys, raftkv.Node(config=settings) as node:
        visits = raftkv.ReplicatedDict(node, "visits")
        while not stopping.wait(0.05):
            key = uuid.uuid4().hex
            assert visits.modify(key, lambda count: count + 1, default=0) == 1
            keys.write(f"{key}\n")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
