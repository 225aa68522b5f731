"""A class in PySyncObj's manner. Start it three times, and each process has all votes:

python examples/votes.py 127.0.0.1:4321 127.0.0.1:4322 127.0.0.1:4323
python examples/votes.py 127.0.0.1:4322 127.0.0.1:4321 127.0.0.1:4323
python examples/votes.py 127.0.0.1:4323 127.0.0.1:4321 127.0.0.1:4322
"""

from __future__ import annotations

import sys
import time

from raftkv.objects.syncobj import SyncObj, SyncObjConf, replicated


class Votes(SyncObj):
    """Who has how many."""

    def __init__(self, address: str, partners: list[str]) -> None:
        super().__init__(address, partners, SyncObjConf(raftMinTimeout=0.4, raftMaxTimeout=0.8))
        self.__votes: dict[str, int] = {}

    @replicated
    def vote(self, name: str, count: int = 1) -> int:
        """Some more for `name`."""
        self.__votes[name] = self.__votes.get(name, 0) + count
        return self.__votes[name]

    def votes(self) -> dict[str, int]:
        """All."""
        return dict(self.__votes)


def main(address: str, *partners: str) -> None:
    """Vote for two, and wait for the others."""
    votes = Votes(address, list(partners))
    while not votes.isReady():
        time.sleep(0.05)
    votes.vote("alice", count=2)
    votes.vote("bob", sync=True)
    while sum(votes.votes().values()) < 3 * (len(partners) + 1):
        time.sleep(0.05)
    print(sorted(votes.votes().items()), flush=True)
    sys.stdin.read()
    votes.destroy()


if __name__ == "__main__":
    main(*sys.argv[1:])
