"""A writer for test_file_system.py to kill. It replaces the files of one directory in transactions, forever.

Usage: URL DIRECTORY. It prints the seed of each commit. Leases are short, and every commit needs the journal.
"""

import random
import sys

from raftkv.errors import RaftkvError
from raftkv.fs import FileSystem, journal, leases

SIZES = (1_500_000, 200_000, *[100] * 10)


def contents(directory, seed):
    """Return the files of one commit by path. Each starts with the seed."""
    rng = random.Random(seed)
    return {f"{directory}/{number}": seed + rng.randbytes(size) for number, size in enumerate(SIZES)}


def main(url, directory):
    leases.TTL_MS, journal.STEP_BYTES = 4000, 1500
    fs = FileSystem(url, timeout=30)
    while True:
        seed = random.randbytes(8)
        try:
            with fs.transaction:
                fs.pipe(contents(directory, seed))
        except (RaftkvError, journal.UploadExpired) as error:
            sys.stderr.write(f"{error!r}\n")
        else:
            sys.stdout.write(seed.hex() + "\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
