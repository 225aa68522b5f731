"""A leader-elected service: several processes run, one of them works, and another takes over if it dies or hangs.

    raftkv cluster start &
    python examples/leader.py a &
    python examples/leader.py b &

The leader numbers invoices from a counter in its memory, which is correct only while there is one writer. Its writes
are fenced, so a leader that was paused (kill -STOP) and replaced cannot reuse a number when it wakes up. RAFTKV_URL
selects another cluster.
"""

import os
import sys
import time

import raftkv
from raftkv.client import Client

URL = os.environ.get("RAFTKV_URL", "raftkv://127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003")
TTL_SECONDS = 2


def lead(client: Client[bytes], name: str) -> None:
    """Wait to be elected, then work until the leadership is lost."""
    with raftkv.Election(client, "invoicing", ttl=TTL_SECONDS) as election:
        election.campaign(name)
        print(f"{name} leads with token {election.token}", flush=True)
        number = client.llen("invoices")
        while not election.lost.wait(0.2):
            number += 1
            with election.transaction() as t:
                t.rpush("invoices", f"{number} by {name}")


def main(name: str) -> None:
    """Campaign again whenever the leadership ends. After `Uncertain`, the next term reads the counter again."""
    with raftkv.connect(URL) as client:
        while True:
            try:
                lead(client, name)
            except raftkv.RaftkvError as error:
                print(error, file=sys.stderr)
                time.sleep(1)
            print(f"{name} stands by", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
