"""A process that writes batches to a cached `RocksStore` until it is killed, and reports its progress.

Run it as `python -m tests.storage.state.store_writer <directory>`. It prints ``w <n>`` after writing batch n, and ``f
<n>`` after a flush that covers the batches up to n.
"""

import os
import sys
from pathlib import Path

from raftkv.storage.state.rocksdb import RocksStore, StoreSettings
from raftkv.storage.state.write_back import CacheLimits, WriteBackStore

NUMBER = b"number"
FLUSH_EVERY = 37


def row(number: int, part: int) -> bytes:
    """Return the key of one of the rows in batch `number`."""
    return b"row-%08d-%d" % (number, part)


def main() -> None:
    """Write forever. The cache and the memtables are small, so that they also drain and flush on their own."""
    rocks = RocksStore(Path(sys.argv[1]), StoreSettings(memtable_bytes=64 << 10, memtables=8))
    store = WriteBackStore(rocks, CacheLimits(dirty_rows=16))
    number = int(store.get(NUMBER) or b"0")
    while True:
        number += 1
        store.write(
            {NUMBER: b"%d" % number, row(number, 0): b"x" * 500, row(number, 1): b"y" * 500, row(number - 5, 1): None}
        )
        os.write(1, b"w %d\n" % number)
        if number % FLUSH_EVERY == 0:
            store.flush()
            os.write(1, b"f %d\n" % number)


if __name__ == "__main__":
    main()
