"""The unique id, which distinguishes a cluster from every other that was formed with the same settings.

The first entry whose rules have `stores_unique_id` stores the id in the state, where it never changes. A new cluster
gets it with its first batch, and an older one when it is upgraded.

The id is a hash of that entry's position and of the configuration, which holds the members' random incarnations. It
does not depend on the state's digest, so a replica that has diverged still computes the same id and can be rebuilt.
"""

import hashlib
from typing import Final

UNIQUE_ID_BYTES: Final = 16


def derive_unique_id(configuration: bytes, index: int, term: int, clock_ms: int) -> bytes:
    """Return the id of a cluster with this encoded `configuration`, as given by the entry at `index`."""
    return hashlib.sha256(b"%d %d %d %b" % (index, term, clock_ms, configuration)).digest()[:UNIQUE_ID_BYTES]
