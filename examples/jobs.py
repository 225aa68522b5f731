"""PySyncObj's batteries in a program that ticks manually, like a game loop.

Each process adds one job to a queue and takes one out. Start it in the same way as `votes.py`.
"""

import sys

from raftkv.objects.syncobj import ReplCounter, ReplDict, ReplQueue, SyncObj, SyncObjConf


def main(address: str, *partners: str) -> None:
    """Add a job, take a job, and wait until all jobs are taken."""
    conf = SyncObjConf(autoTick=False, raftMinTimeout=0.4, raftMaxTimeout=0.8)
    started, taken, jobs = ReplCounter(), ReplDict(), ReplQueue()
    store = SyncObj(address, list(partners), conf, consumers=[started, taken, jobs])

    def took(job: str | None, error: int) -> None:
        if job is None:
            jobs.get(callback=took)
        else:
            taken.set(job, address)

    started.inc()
    jobs.put(f"job of {address}", callback=lambda placed, error: jobs.get(callback=took))
    while len(taken) <= len(partners):
        store.doTick(0.05)
    print(started.get(), sorted(taken.keys()), flush=True)
    while True:
        store.doTick(0.05)


if __name__ == "__main__":
    main(*sys.argv[1:])
