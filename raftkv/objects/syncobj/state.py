"""What an object and its consumers hold, as a state that follows a journal.

What always holds:

- A record is applied in the same way by every program that has the same code, whether the method returns or raises.
- A program that does not know a record's method, or the version of the code that the cluster has gone to, stops before it.
- Methods are known by name, so one may be added without harm to what the journal holds.
"""

from __future__ import annotations

import threading
import zlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from msgspec import Struct
from pysyncobj import SyncObjConsumer, SyncObjException

from raftkv.errors import Corrupt, InvariantBroken
from raftkv.objects.syncobj.legacy_import import Left
from raftkv.objects.syncobj.positions import CallPosition, appended_number, next_index, with_number
from raftkv.objects.syncobj.signed_pickle import Kind, Seal, marked, own, pickled

Members = dict[str, object]
FunctionKey = str | tuple[int, str]
"""How pysyncobj's decorators ask for a function: by its name, with the id() of the consumer that it belongs to."""


class Outcome(Struct, frozen=True):
    """What a call came to: what the method returned, or what it raised."""

    value: object
    error: BaseException | None = None


_NOTHING: Final = Outcome(None)
_TAKEN_OVER: Final = "_SyncObj__takenOver"
"""A member of each object whose state came from PySyncObj's files."""


class ObjectState:
    """The state of `owner`, which is what it has set for itself after the constructor of `SyncObj`, and of `consumers`.

    Args:
        owner: the object.
        consumers: what else is replicated.
        seal: that of checkpoints.
        version_changed: told the old and the new version of the code.
    """

    def __init__(
        self,
        owner: object,
        consumers: Sequence[SyncObjConsumer],
        seal: Seal,
        version_changed: Callable[[int, int], None],
    ) -> None:
        self.version = 0
        """That of the code that is in use."""
        self.newest = 0
        """The newest that this program has."""
        self.ids: dict[FunctionKey, str] = {}
        """How the methods, of which there is one for each version of a function, are called in records."""
        self.last_index = 0
        """The position of the last record that was applied; see `positions`."""
        self._position = CallPosition(0, 0)
        self._owner = owner
        self.consumers = consumers
        self._seal = seal
        self._version_changed = version_changed
        self._methods: dict[str, Callable[..., object]] = {}
        self._versions: dict[FunctionKey, list[int]] = {}
        self._numbers: list[tuple[int, int, str]] = []
        """Version, consumer and name of each method."""
        self._applying: int | None = None
        self._first = b""
        for number, part in enumerate((owner, *consumers)):
            for name, function in _replicated(part):
                self._add(number, part, name, function)
        self._own = {*vars(owner)}

    def _add(self, number: int, part: object, name: str, function: Any) -> None:
        key, origin = (name, function.origName) if not number else ((id(part), name), (id(part), function.origName))
        self.ids[key] = f"{number}.{name}"
        self._methods[self.ids[key]] = getattr(part, name)
        self._versions.setdefault(origin, []).append(function.ver)
        self._numbers.append((function.ver, number, name))
        self.newest = max(self.newest, function.ver)

    def exclude(self, names: Sequence[str]) -> None:
        """The owner's members `names`, and those that it has now, are no part of the state."""
        self._own.update(names, vars(self._owner))

    def begin(self) -> None:
        """The constructors are through: what there is now is the state without any record.

        Raises:
            SyncObjException: a member cannot be pickled.
        """
        self._first = self._pickled()

    @property
    def is_first(self) -> bool:
        """Whether the state is what it began with, whatever was called since: lock managers prolong locks also when there are none."""
        return self._pickled() == self._first

    def method_for(self, function: FunctionKey) -> str:
        """The name of the method that is `function` in the version in use.

        Raises:
            SyncObjException: there is none yet.
        """
        versions = [version for version in self._versions[function] if version <= self.version]
        name = function if isinstance(function, str) else function[1]
        if not versions:
            needed = min(self._versions[function])
            raise SyncObjException(
                f"{name} begins with version {needed} of the code, and {self.version} is in use: see setCodeVersion"
            )
        return f"{name}_v{max(versions)}"

    @property
    def numbered(self) -> list[str]:
        """The methods in the order in which PySyncObj numbers them."""
        return [f"{number}.{name}" for _, number, name in sorted(self._numbers)]

    @property
    def applying(self) -> bool:
        """Whether this thread is in the middle of a record."""
        return self._applying == threading.get_ident()

    @property
    def running_call(self) -> CallPosition | None:
        """The position of the call that this thread is applying, if it is. A nested call has that of the outer one."""
        return self._position if self.applying else None

    # What `Host` asks for.

    def apply(self, record: bytes, time_ms: int) -> Outcome:
        """Apply a record, which a member has written.

        Raises:
            InvariantBroken: only newer code than this can apply it.
        """
        try:
            kind, command = Kind(record[0]), own(record[1:])
        except Exception as error:
            raise InvariantBroken(f"this program cannot read what another has called: {error!r}") from error
        position = self._position = CallPosition(next_index(self.last_index, time_ms), appended_number(record))
        outcome = self._take_over(own(zlib.decompress(command))) if kind is Kind.LEFT else self._do(kind, command)
        self.last_index = position.index
        return outcome

    def _do(self, kind: int, command: Any) -> Outcome:
        if kind == Kind.VERSION:
            self._use(command)
            return _NOTHING
        return self.call(command)

    def _take_over(self, left: Left) -> Outcome:
        """Come to where PySyncObj was; how many calls that took; None if it was done before, for all programs may ask for it."""
        if _TAKEN_OVER in vars(self._owner):
            return _NOTHING
        vars(self._owner).update(left.members, **{_TAKEN_OVER: True})
        for consumer, part in zip(self.consumers, left.parts, strict=False):
            consumer._deserialize(part)
        for index, (kind, command) in enumerate(left.calls, left.last - len(left.calls) + 1):
            self._position = CallPosition(index, 0)  # the index that the call had in PySyncObj's log
            self._do(kind, command)
        return Outcome(sum(kind == Kind.CALL for kind, _ in left.calls))

    def call(self, command: object) -> Outcome:
        """Do what `command` says, in the form that pysyncobj's decorators give it: a method, or a tuple with its arguments.

        Raises:
            InvariantBroken: there is no such method.
        """
        said: list[Any] = [*command] if isinstance(command, tuple) else [command]
        name, args, kwargs = said + [(), {}][len(said) - 1 :]
        method = self._methods.get(str(name))
        if method is None:
            raise InvariantBroken(
                f"another program has called {name}, which this one does not have; run the same code everywhere"
            )
        before, self._applying = self._applying, threading.get_ident()
        try:
            return Outcome(method(*args, **kwargs, _doApply=True))
        except KeyboardInterrupt:  # somebody has interrupted this program, and no other
            raise
        except (
            BaseException
        ) as error:  # it is what the call came to, everywhere; sys.exit() too would stop one after the other
            return Outcome(None, error)
        finally:
            self._applying = before

    def _use(self, version: int) -> None:
        """Go to another version of the code.

        Raises:
            InvariantBroken: this program does not have it.
        """
        if version > self.newest:
            raise InvariantBroken(
                f"the cluster uses version {version} of the code, and this program {self.newest}: bring it up to date"
            )
        if version > self.version:
            before, self.version = self.version, version
            self._version_changed(before, version)

    def snapshot(self) -> bytes:
        """All of the state."""
        return self._seal.close(marked(Kind.STATE, with_number(self._pickled(), self.last_index)))

    def restore(self, snapshot: bytes) -> None:
        """Become what `snapshot` was made of. What it does not know, because it is older than the code, begins anew. What the program has
        set since then and only this process can have, such as a lock, stays."""
        data = self._seal.open(snapshot)
        if data[0] != Kind.STATE:
            raise Corrupt("a checkpoint holds something else")
        _, first, first_parts = own(self._first)
        version, members, parts = own(data[1:])
        members = {**first, **members}
        vars(self._owner).update(members)  # at once, for other threads may read meanwhile
        for name in [name for name, value in self._members().items() if name not in members and _may_be_state(value)]:
            del vars(self._owner)[name]
        for consumer, begun, part in zip(
            self.consumers, first_parts, [*parts, *first_parts[len(parts) :]], strict=False
        ):
            if type(consumer)._serialize is SyncObjConsumer._serialize:  # else only the consumer knows what `part` is
                part = {**begun, **part}
            consumer._deserialize(part)
        self.last_index = appended_number(data)
        self._use(version)

    def _members(self) -> Members:
        return {name: value for name, value in vars(self._owner).items() if name not in self._own}

    def _pickled(self) -> bytes:
        """Raises `SyncObjException`, which names the member, if one cannot be pickled."""
        members, parts = self._members(), [consumer._serialize() for consumer in self.consumers]
        try:
            return pickled((self.version, members, parts))
        except Exception as error:
            owners = [(self._owner, members), *zip(self.consumers, parts, strict=True)]
            raise SyncObjException(_unpicklable(owners) or f"the state cannot be pickled: {error!r}") from error


def _replicated(part: object) -> Iterator[tuple[str, Any]]:
    """The methods of `part` that records may name: a decorator leaves one for each version of a function."""
    for name in dir(type(part)):
        function = getattr(type(part), name, None)
        if (
            callable(function)
            and getattr(function, "replicated", False)
            and name != getattr(function, "origName", name)
        ):
            yield name, function


def _may_be_state(value: object) -> bool:
    try:
        pickled(value)
    except Exception:
        return False
    return True


def _unpicklable(owners: Sequence[tuple[object, Members]]) -> str | None:
    """Which member cannot be pickled, and what to do."""
    for owner, members in owners:
        for name, value in members.items() if isinstance(members, dict) else ():
            try:
                pickled(value)
            except Exception as error:
                return (
                    f"the member {name} of {type(owner).__name__} cannot be pickled ({error!r}), so it cannot be replicated; set it before "
                    "the constructor of SyncObj or SyncObjConsumer is called: then it belongs to this process alone"
                )
    return None
