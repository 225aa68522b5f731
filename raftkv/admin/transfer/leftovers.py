"""Helps to notice the keys that a cluster has and an imported Redis lacks, such as the finished jobs of a rehearsal."""

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import islice
from typing import Final

from raftkv.admin.cluster import Admin
from raftkv.admin.transfer.live import PAGE_KEYS
from raftkv.client import Client
from raftkv.errors import RaftkvError

LEFTOVER_ADVICE: Final = "they stay, so if they are from an earlier import, empty that database and import again"


def key_pages(client: Client[bytes]) -> Iterator[list[bytes]]:
    """Yield the keys of the client's database, a page at a time."""
    keys = client.scan_iter(count=PAGE_KEYS)
    while page := [*islice(keys, PAGE_KEYS)]:
        yield page


def count_keys(admin: Admin, databases: Iterable[int], timeout_s: float) -> int:
    """Return the number of keys in `databases`, as far as the cluster answers and permits it."""
    count = 0
    with suppress(RaftkvError):
        for db in databases:
            with admin.client(db=db, timeout_s=timeout_s) as client:
                count += client.dbsize()
    return count
