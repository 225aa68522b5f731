"""The state of a Python program, kept by a cluster: `Node` runs a node inside of the program, the others are what it keeps there.

::

    node.py              a node in this process, on a thread and an event loop of its own
    replicated.py        what all objects have in common: where they are, how new a read is, how large a write may be
    json_values.py       Python values as JSON, and back
    round_trip.py        whether a value comes back from JSON without loss
    dictionary.py        ReplicatedDict, a MutableMapping, on a hash
    counter.py           ReplicatedCounter, on a string
    sets.py              ReplicatedSet, on a set
    sequences.py         ReplicatedList and ReplicatedQueue, on lists
    aio.py               all of these for asyncio, as `raftkv.aio`
    journal.py           records in one order for all, on a stream, and checkpoints
    host.py              a state in this process that follows a journal
    machine.py           Machine, a class of the program with commands and queries: what its author writes
    machine_state.py     its state, as the records of a journal make it
    machine_replica.py   what its users have in their hands: the methods of the class, which ask that state
    comparing.py         whether two states are the same

A machine has its state in each process that follows it. Any other object holds none: it has a name, which is its key in the cluster, and
each of its methods is one call of the Python client. So any number of them, in any number of programs, may stand for the same.
"""

from __future__ import annotations

from raftkv.objects.counter import ReplicatedCounter
from raftkv.objects.dictionary import Batch, ReplicatedDict
from raftkv.objects.machine.definition import Machine, command, query
from raftkv.objects.node import Node
from raftkv.objects.sequences import ReplicatedList, ReplicatedQueue
from raftkv.objects.sets import ReplicatedSet

__all__ = [
    "Batch",
    "Machine",
    "Node",
    "ReplicatedCounter",
    "ReplicatedDict",
    "ReplicatedList",
    "ReplicatedQueue",
    "ReplicatedSet",
    "command",
    "query",
]
