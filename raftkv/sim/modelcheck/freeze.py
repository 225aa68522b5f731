"""Converts a Raft core to a hashable tuple (`freeze`) and back (`thaw`).

Freezing walks the attributes of the core's objects, and knows nothing about the protocol. The attributes in `_EXCLUDED`
are left out of the value and reset to constants by `thaw`, so equal values always behave identically. They are the tick
counters and timeouts (the model checker treats the passing of time as an event), statistics, and the state of lease
reads.

A core cannot be frozen in the middle of a method call, or while it takes its configuration from a pending snapshot.
"""

import enum
import random
from collections import Counter, deque
from collections.abc import Callable, Hashable
from functools import lru_cache
from operator import attrgetter

from msgspec import Struct

from raftkv.errors import InvariantBroken
from raftkv.raft.candidate import Candidate, PreCandidate
from raftkv.raft.config import Config
from raftkv.raft.disk_latency import DiskLatency
from raftkv.raft.follower import Follower
from raftkv.raft.leader import Leader
from raftkv.raft.log import Log, _Write
from raftkv.raft.membership import Membership, View
from raftkv.raft.node import Raft
from raftkv.raft.old_copy import OldCopy
from raftkv.raft.progress import Progress
from raftkv.raft.read_index import ReadIndexTracker
from raftkv.raft.ready import RoleChange
from raftkv.raft.types import Configuration, Entry, EntryId, HardState, SnapshotMeta

ELECTION_TICKS = 7
HEARTBEAT_TICKS = 2
CONFIG = Config(
    election_ticks=ELECTION_TICKS, heartbeat_ticks=HEARTBEAT_TICKS, lease_ticks=ELECTION_TICKS - 1, max_append_bytes=1
)
"""Each entry with a payload travels in its own message, so that entries can be reordered."""


class Earliest(random.Random):
    """A generator that always returns the minimum, which makes every timeout as short as possible."""

    def randrange(self, start: int, stop: int | None = None, step: int = 1) -> int:
        return start

    def randint(self, a: int, b: int) -> int:
        return a


EARLIEST = Earliest()

Frozen = tuple[Hashable, ...]

_EXCLUDED: dict[type, dict[str, Callable[[], object]]] = {
    Raft: {
        "config": lambda: CONFIG,
        "rng": lambda: EARLIEST,
        "dormant": frozenset,
        "dropped": Counter,
        "may_promote": lambda: lambda node: True,
        "_dirty": lambda: True,
        "ticks": int,
        "_disk": lambda: DiskLatency(CONFIG),
        "_elections": int,
        "_promised_until": int,
        "_uncertain_term": int,
        "_snapshot_ready_number": int,
    },
    Log: {"_window_bytes": lambda: CONFIG.window_bytes, "_window_entries": lambda: CONFIG.window_entries},
    _Write: {"tick": int, "size": int},
    Follower: {"announced_commit": int, "_voted": bool, "_silent_ticks": int, "_timeout": lambda: ELECTION_TICKS},
    PreCandidate: {"_elapsed": int, "_timeout": lambda: ELECTION_TICKS},
    Candidate: {"_elapsed": int, "_timeout": lambda: ELECTION_TICKS},
    Leader: {"_ticks": int, "_rounds": dict, "_checked_peers": set},
    Progress: {"recently_active": lambda: True, "incarnation": lambda: 1},
    ReadIndexTracker: {"_lease_until": lambda: -1, "_rounds": deque, "_began": deque},
    OldCopy: {"_ticks": int},
}
"""The attributes that are not part of the value, each with a factory for its constant replacement."""

_CLASSES = (
    Raft,
    Log,
    _Write,
    Membership,
    Follower,
    PreCandidate,
    Candidate,
    Leader,
    Progress,
    ReadIndexTracker,
    OldCopy,
)
_ATOMS = (int, str, bytes, type(None), enum.Enum, Struct, tuple)
_COMMON = frozenset(
    {int, bool, str, bytes, type(None), tuple, HardState, EntryId, Entry, RoleChange, SnapshotMeta, Configuration}
)
"""The most frequent `_ATOMS` types. A set lookup is faster than `isinstance`."""
_CORE = "its core"


@lru_cache(maxsize=1024)
def _view(configuration: Configuration) -> View:
    return View(configuration)


@lru_cache(maxsize=64)
def _names(kind: type, attributes: tuple[str, ...]) -> tuple[tuple[str, ...], Callable[[object], tuple[object, ...]]]:
    """Return the names of the attributes that belong to the value, and a function that gets all of them."""
    excluded = _EXCLUDED.get(kind, {})
    names = tuple(name for name in attributes if name not in excluded and name != "__dict__")
    return names, attrgetter(*names)


def freeze(raft: Raft) -> Frozen:
    """Return `raft` as a hashable value."""
    frozen = _freeze(raft, raft)
    if not isinstance(frozen, tuple):
        raise InvariantBroken("a core freezes to a tuple")
    return frozen


def thaw(frozen: Frozen) -> Raft:
    """Build a core from a frozen value."""
    raft = Raft.__new__(Raft)
    _fill(raft, frozen, raft)
    return raft


def _freeze(value: object, raft: Raft) -> Hashable:
    kind = type(value)
    if kind in _COMMON:
        return value
    if kind is list or kind is deque:
        return (kind, *[one if type(one) in _COMMON else _freeze(one, raft) for one in value])  # type: ignore[attr-defined]
    if kind is dict:
        return (dict, *[(key, _freeze(one, raft)) for key, one in sorted(value.items())])  # type: ignore[attr-defined]
    if kind is set:
        return (set, *sorted(value))  # type: ignore[call-overload]
    if kind is View:
        return (View, value.configuration)  # type: ignore[attr-defined]
    if isinstance(value, _ATOMS):
        return value
    if kind not in _CLASSES:
        raise InvariantBroken(f"a core holds a {kind.__name__}, which the model checker cannot freeze")
    names, get = _names(kind, (*getattr(kind, "__slots__", ()), *getattr(value, "__dict__", ())))
    parts = [part if type(part) in _COMMON else _CORE if part is raft else _freeze(part, raft) for part in get(value)]
    return (kind, names, *parts)


def _thaw(frozen: Hashable, raft: Raft) -> object:
    """Invert `_freeze`. A tuple that starts with a class was made by `_freeze`; any other is the core's own data."""
    if type(frozen) is not tuple or not frozen or type(frozen[0]) is not type:
        return frozen
    kind = frozen[0]
    if kind is list or kind is deque:
        return kind([_thaw(one, raft) for one in frozen[1:]])
    if kind is dict:
        return {key: _thaw(one, raft) for key, one in frozen[1:]}
    if kind is set:
        return set(frozen[1:])
    if kind is View:
        return _view(frozen[1])
    thawed: object = object.__new__(kind)
    _fill(thawed, frozen, raft)
    return thawed


def _fill(thawed: object, frozen: Frozen, raft: Raft) -> None:
    names: tuple[str, ...] = frozen[1]  # type: ignore[assignment]
    for name, part in zip(names, frozen[2:], strict=True):
        setattr(
            thawed,
            name,
            part if type(part) is not tuple and part != _CORE else raft if part == _CORE else _thaw(part, raft),
        )
    for name, make in _EXCLUDED.get(type(thawed), {}).items():
        setattr(thawed, name, make())
