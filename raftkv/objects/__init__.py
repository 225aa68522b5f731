"""The embedded node and replicated Python objects.

A replicated collection or counter holds no data itself. Its name is a key in the cluster and its methods are client
calls, so any number of instances in any number of programs can refer to the same object. A `Machine` or `SyncObj`, by
contrast, keeps a copy of its state in every process that follows it.

::

    node.py              Node: a cluster node in this process, with its own thread and event loop
    node_file.py         its arguments from a settings file
    run.py               one run of a node, from start to stop, and what a fork leaves of it
    shared_run.py        a node that several processes share
    ownership.py         decides which Node runs a directory that this process has opened several times
    places.py            finds the runs of a directory
    rerun.py             notices that a notebook or script has replaced its Node
    launcher.py          opens the run that a Node's arguments ask for
    internal_handle.py   a Node as raftkv's own threads use it
    listener.py          Listener, the handle of a callback; reports leader changes
    at_exit.py           runs the clean-up after the program's own exit handlers
    local_client.py      an embedded node's clients, which serve local reads without a round trip
    read_cache.py        the answers that an attached process keeps while they are current
    base.py              base classes: client selection, read consistency, the size limit on writes
    mixins.py            lets a subclass's other bases override newer methods
    dictionary.py        ReplicatedDict, stored as a hash
    dict_scan.py         reads its items, at one moment or page by page
    dict_keys.py         its keys as hash fields
    dict_cache.py        its items in an embedded node's cache
    dict_views.py        its keys, values and items
    dict_watch.py        its watches and change callbacks
    key_locks.py         queues the callers of one process that modify the same key
    counter.py           ReplicatedCounter, stored as a string
    sets.py              ReplicatedSet, stored as a set
    sequences.py         ReplicatedList and ReplicatedQueue, stored as lists
    edit_scripts.py      the Lua scripts that edit lists and sets
    aio.py               the same objects for asyncio, exported as `raftkv.aio`
    write_coalescing.py  merges concurrent asyncio writes to a dict into one command
    values/              the stored form of Python values
    machine/             user-defined replicated state machines
    syncobj/             a drop-in replacement for PySyncObj
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftkv._lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.objects.counter import ReplicatedCounter
    from raftkv.objects.dict_watch import Change
    from raftkv.objects.dictionary import Batch, ReplicatedDict
    from raftkv.objects.listener import Listener
    from raftkv.objects.machine.api import Machine
    from raftkv.objects.machine.definition import command, query
    from raftkv.objects.node import Node
    from raftkv.objects.sequences import ReplicatedList, ReplicatedQueue
    from raftkv.objects.sets import ReplicatedSet
else:
    __getattr__, __dir__ = lazy_exports(
        __name__,
        {
            "counter": "ReplicatedCounter",
            "dict_watch": "Change",
            "dictionary": "Batch ReplicatedDict",
            "listener": "Listener",
            "machine.api": "Machine",
            "machine.definition": "command query",
            "node": "Node",
            "sequences": "ReplicatedList ReplicatedQueue",
            "sets": "ReplicatedSet",
        },
    )

__all__ = [
    "Batch",
    "Change",
    "Listener",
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
