"""Tasks in two databases, with dependencies and a rate, and the other additions of machine version 9. Uses only the public API."""

import raftkv
from tests.compat import features
from tests.compat.nodes import call

ENQUEUE = "RAFTKV.TASK.ENQUEUE"
WRITES = (
    f"{ENQUEUE} parent q work 1", f'{ENQUEUE} child q work 2 AFTER ["parent"]',
    f"{ENQUEUE} rated rates work 3 LIMIT 1 PER 3600000", f"{ENQUEUE} later q work 4 AT 7258118400000",
    "HSET tracked a 1", "RAFTKV.HTRACK tracked PX 5000", "SELECT 1", f"{ENQUEUE} parent q other 5",
)  # fmt: skip
READS = ("RAFTKV.TASK.COUNTS", "HGETALL tracked", "SELECT 1", "RAFTKV.TASK.COUNTS")


def write(address):
    call(address, *WRITES)
    with raftkv.connect(f"raftkv://{address}") as client:
        tasks, add, _ = features.declare_tasks(client)
        tasks.schedule("leap day", "0 0 29 2 *", add, args=[1])


def read(address):
    """The replies to `READS`, as text."""
    return list(map(repr, call(address, *READS)))
