"""A replicated class in PySyncObj's style. Start three processes, and each sees all votes.

    python examples/votes.py 127.0.0.1:4321 127.0.0.1:4322 127.0.0.1:4323
    python examples/votes.py 127.0.0.1:4322 127.0.0.1:4321 127.0.0.1:4323
    python examples/votes.py 127.0.0.1:4323 127.0.0.1:4321 127.0.0.1:4322

Each process exits when its standard input closes.
"""

import sys
import time

from raftkv.objects.syncobj import SyncObj, SyncObjConf, replicated


class Votes(SyncObj):
    """Vote counts by candidate."""

    def __init__(self, address: str, partners: list[str]) -> None:
        super().__init__(address, partners, SyncObjConf(raftMinTimeout=0.4, raftMaxTimeout=0.8))
        self.__votes: dict[str, int] = {}

    @replicated
    def vote(self, name: str, count: int = 1) -> int:
        """Add `count` votes for `name` and return the new total."""
        self.__votes[name] = self.__votes.get(name, 0) + count
        return self.__votes[name]

    def votes(self) -> dict[str, int]:
        """Return all vote counts."""
        return dict(self.__votes)


def main(address: str, *partners: str) -> None:
    """Vote for two candidates, and wait for the other processes' votes."""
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
