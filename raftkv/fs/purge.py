"""Waits for the content of deleted files to expire, for `raftkv history purge`. Deleting it would break open readers."""

from typing import Final

from raftkv.client import Client
from raftkv.fs import leases
from raftkv.fs.layout import REFERENCES, VERSION, blob_key
from raftkv.fs.store import Store
from raftkv.support.polling import poll

_POLL_S: Final = 0.5
_MARGIN_S: Final = 1.0


def await_deleted_content(client: Client[bytes]) -> int:
    """Wait until the content that no file names now has expired. Return how many blobs leases keep beyond that."""
    store = Store(client)
    if store.read([(b"EXISTS", VERSION)]) == [0]:
        return 0
    keys = [*store.leader.scan_iter(match=blob_key(b"") + b"*", count=1000)]

    def are_gone() -> bool:
        counts = store.read((b"HGET", key, REFERENCES) for key in keys)  # an upload has no count yet
        keys[:] = (key for key, count in zip(keys, counts, strict=True) if count == b"0")
        return not keys

    poll(are_gone, leases.TTL_MS / 1000 + _MARGIN_S, _POLL_S)
    return len(keys)
