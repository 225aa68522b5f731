"""A changed limit, an argument without an annotation, and the other additions of machine version 10. Uses only the public API."""

from decimal import Decimal

import raftkv
from tests.compat.features import LONG_S
from tests.compat.nodes import call

PRICE = Decimal("1.50")
SESSION = "cd" * 16
RETRY = f"RAFTKV.ONCE {SESSION} 1 0 INCR once"
DECLARED_LIMIT = 2
"""It replaces the limit of 1 with which the three waiting tasks were enqueued."""


def declare_echo(client):
    """Return the program's tasks, and one that has no annotations."""
    tasks = raftkv.Tasks(client)
    return tasks, tasks.task(name="echo", keep=LONG_S)(lambda value: value)


def write(address):
    call(address, f"RAFTKV.SESSION {SESSION}", RETRY)
    call(address, ["RAFTKV.DROPREPLIES", *call(address, "RAFTKV.DROPREPLIES 0")])
    call(address, *(f"RAFTKV.TASK.ENQUEUE limited{n} limited work {n} LIMIT 1 ADJUSTABLE" for n in range(3)))
    [lease] = call(address, "RAFTKV.LEASE.GRANT 3600000")
    call(address, f"RAFTKV.TASK.LIMITS {lease} limited work {DECLARED_LIMIT} 0")
    with raftkv.connect(f"raftkv://{address}") as client:
        declare_echo(client)[1].options(id="untyped").enqueue(PRICE)
