"""A program that increments a replicated counter and prints each result and whether its node is the leader."""

import sys

from raftkv.objects.syncobj import SyncObjConf
from tests.objects.syncobj.conftest import QUICK, Counter


def main(calls: str, own: str, *others: str) -> None:
    """Make `calls` calls, then wait until standard input closes."""
    counter = Counter(own, [*others], conf=SyncObjConf(**QUICK))
    for _ in range(int(calls)):
        sys.stdout.write(f"{counter.add(sync=True)} {counter._isLeader()}\n")
        sys.stdout.flush()
    sys.stdin.read()


if __name__ == "__main__":
    main(*sys.argv[1:])
