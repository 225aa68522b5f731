"""A job that runs once per minute in one of three processes, and survives the loss of any one of them.

    python examples/cron.py 1 &
    python examples/cron.py 2 &
    python examples/cron.py 3 &

The first process to claim a minute runs the job. The cluster orders the claims, so exactly one wins, even during a
failover. If the winner dies during the job, that minute is not retried: the job runs at most once per minute.
"""

import secrets
import sys
import time
from typing import Any

import raftkv

HOST = "127.0.0.1"
JOB = "report"


def is_mine(turns: raftkv.ReplicatedDict[Any], period: int, me: str) -> bool:
    """Try to claim `period` for the process `me`. After an error, the next read shows who won."""
    while True:
        try:
            last = turns.get(JOB, consistent=True)
            if last is not None and last["period"] >= period:
                return bool(last == {"period": period, "by": me})
            turns.compare_and_set(JOB, last, {"period": period, "by": me})
        except raftkv.RaftkvError as error:
            print(f"outcome unknown, retrying: {error}", file=sys.stderr)
            time.sleep(0.1)


def main(number: int, base: int = 7001, seconds: int = 60) -> None:
    """Run process `number` of three, with one job every `seconds`."""
    node = raftkv.Node(
        f"cron-{number}",
        name=f"n{number}",
        client=f"{HOST}:{base + number - 1}",
        peer=f"{HOST}:{base + number + 99}",
        cluster={f"n{other + 1}": f"{HOST}:{base + other + 100}" for other in range(3)},
    )
    me = secrets.token_hex(8)  # not the node name: a restarted process must not inherit an earlier claim
    with node:
        turns = raftkv.ReplicatedDict(node, "turns")
        while True:
            period = int(time.time()) // seconds
            if is_mine(turns, period, me):
                print(f"the job of period {period}", flush=True)
            time.sleep(max(0.0, (period + 1) * seconds - time.time()))


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
