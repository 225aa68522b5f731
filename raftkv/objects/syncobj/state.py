"""The replicated state of a `SyncObj` and its consumers, as a state machine over journal records.

Invariants:
- Programs with the same code apply a record identically, whether the method returns or raises.
- A program stops before a record whose method or code version it lacks.
- Records identify methods by name, so adding a method does not invalidate the journal.
"""

import threading
import zlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

from msgspec import Struct
from pysyncobj import SyncObjConsumer, SyncObjException

from raftkv.errors import Corrupt, InvariantBroken
from raftkv.objects.syncobj.attributes import NOTES, Attributes, Members
from raftkv.objects.syncobj.old_files import Left
from raftkv.objects.syncobj.positions import CallPosition, appended_number, next_index, with_number
from raftkv.objects.syncobj.signed_pickle import Kind, Signer, marked, pickled, unpickle

FunctionKey = str | tuple[int, str]
"""How PySyncObj's decorators identify a function: by name, or for a consumer, by (id(consumer), name)."""


class MethodResult(Struct, frozen=True):
    """The outcome of a call: the method's result or its exception."""

    value: object
    error: BaseException | None = None


_NOTHING: Final = MethodResult(None)
_TAKEN_OVER: Final = "_SyncObj__takenOver"
"""The attribute that marks an object whose state was imported from PySyncObj's files."""


class ObjectState:
    """The state of `owner` and `consumers`. The owner's state is the attributes set after `SyncObj.__init__`.

    Args:
        owner: The `SyncObj`.
        consumers: The other replicated objects.
        signer: Signs snapshots.
        version_changed: Called with the old and the new code version.
    """

    def __init__(
        self,
        owner: object,
        consumers: Sequence[SyncObjConsumer],
        signer: Signer,
        version_changed: Callable[[int, int], None],
    ) -> None:
        self.version = 0
        """The active code version."""
        self.newest = 0
        """The newest code version that this program has."""
        self.ids: dict[FunctionKey, str] = {}
        """The name that records use for each versioned method."""
        self.last_index = 0
        """The position of the last applied record. See `positions`."""
        self._position = CallPosition(0, 0)
        self._owner = owner
        self.consumers = consumers
        self._signer = signer
        self._version_changed = version_changed
        self._methods: dict[str, Callable[..., object]] = {}
        self._versions: dict[FunctionKey, list[int]] = {}
        self._numbers: list[tuple[int, int, str]] = []
        """The (version, consumer number, name) of each method."""
        self._applying: int | None = None
        self._initial = b""
        self._attributes = Attributes()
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
        """Exclude `names` and the owner's current attributes from the state."""
        self._own.update(names, vars(self._owner))

    def begin(self) -> None:
        """Record the current state as the initial one, after the constructors have run.

        Raises:
            SyncObjException: An attribute cannot be pickled.
        """
        self._initial = self._pickled(self._members())
        self._attributes.begin(tuple(vars(self._owner)))

    @property
    def is_initial(self) -> bool:
        """Whether the state equals the initial one. An empty journal is no test: lock managers log calls while idle."""
        try:
            return self._pickled(self._attributes.without_local(self._members())) == self._initial
        except SyncObjException:  # the initial one could be pickled
            return False

    def method_for(self, function: FunctionKey) -> str:
        """Return the name of the method that implements `function` in the active code version.

        Raises:
            SyncObjException: The function exists only in later versions.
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
        """The method names in PySyncObj's numbering order."""
        return [f"{number}.{name}" for _, number, name in sorted(self._numbers)]

    @property
    def applying(self) -> bool:
        """Whether the current thread is applying a record."""
        return self._applying == threading.get_ident()

    @property
    def running_call(self) -> CallPosition | None:
        """The position of the call that this thread is applying, or None. A nested call shares the outer position."""
        return self._position if self.applying else None

    # The journal follower's State interface.

    def apply(self, record: bytes, time_ms: int) -> MethodResult:
        """Apply a record whose signature has been verified.

        Raises:
            InvariantBroken: The record needs newer code.
        """
        try:
            kind, command = Kind(record[0]), unpickle(record[1:])
        except Exception as error:
            raise InvariantBroken(f"this program cannot unpickle another program's call: {error!r}") from error
        position = self._position = CallPosition(next_index(self.last_index, time_ms), appended_number(record))
        before = vars(self._owner).copy()
        outcome = self._take_over(unpickle(zlib.decompress(command))) if kind is Kind.LEFT else self._do(kind, command)
        self._attributes.record_call(before, vars(self._owner).copy())
        self.last_index = position.index
        return outcome

    def _do(self, kind: int, command: Any) -> MethodResult:
        if kind == Kind.VERSION:
            self._use(command)
            return _NOTHING
        return self.call(command)

    def _take_over(self, left: Left) -> MethodResult:
        """Import PySyncObj's state. The outcome is the number of calls replayed, or None if it was already imported."""
        if _TAKEN_OVER in vars(self._owner):
            return _NOTHING
        vars(self._owner).update(left.members, **{_TAKEN_OVER: True})
        for consumer, part in zip(self.consumers, left.parts, strict=False):
            consumer._deserialize(part)
        for index, (kind, command) in enumerate(left.calls, left.last - len(left.calls) + 1):
            self._position = CallPosition(index, 0)  # the call's index in PySyncObj's log
            self._do(kind, command)
        return MethodResult(left.call_count)

    def call(self, command: object) -> MethodResult:
        """Run `command`, which PySyncObj's decorators encode as a method name or as (name, args[, kwargs]).

        Raises:
            InvariantBroken: The method does not exist.
        """
        fields: list[Any] = [*command] if isinstance(command, tuple) else [command]
        name, args, kwargs = fields + [(), {}][len(fields) - 1 :]
        method = self._methods.get(str(name))
        if method is None:
            raise InvariantBroken(
                f"another program has called {name}, which this one does not have; run the same code everywhere"
            )
        before, self._applying = self._applying, threading.get_ident()
        try:
            return MethodResult(method(*args, **kwargs, _doApply=True))
        except KeyboardInterrupt:  # local to this process, so not a deterministic outcome
            raise
        except BaseException as error:  # a deterministic outcome; even sys.exit() would stop every replica
            return MethodResult(None, error)
        finally:
            self._applying = before

    def _use(self, version: int) -> None:
        """Activate a newer code version.

        Raises:
            InvariantBroken: This program lacks that version.
        """
        if version > self.newest:
            raise InvariantBroken(
                f"the cluster uses version {version} of the code, and this program {self.newest}: upgrade this program"
            )
        if version > self.version:
            before, self.version = self.version, version
            self._version_changed(before, version)

    def snapshot(self) -> bytes:
        """Return the signed pickle of the whole state."""
        members = self._attributes.for_snapshot(self._members())
        return self._signer.sign(marked(Kind.STATE, with_number(self._pickled(members), self.last_index)))

    def restore(self, snapshot: bytes) -> None:
        """Replace the state with `snapshot`. See `attributes` for those that the constructor did not create."""
        data = self._signer.verify_snapshot(snapshot)
        if data[0] != Kind.STATE:
            raise Corrupt("the snapshot does not hold a state")
        _, first, first_parts = unpickle(self._initial)
        version, members, parts = unpickle(data[1:])
        if not appended_number(data):  # release 0.1.0 passes on the notes of an earlier snapshot
            members.pop(NOTES, None)
        self._attributes.restore(vars(self._owner), first, members)
        for consumer, begun, part in zip(
            self.consumers, first_parts, [*parts, *first_parts[len(parts) :]], strict=False
        ):
            if type(consumer)._serialize is SyncObjConsumer._serialize:  # a custom format cannot be merged
                part = {**begun, **part}
            consumer._deserialize(part)
        self.last_index = appended_number(data)
        self._use(version)

    def _members(self) -> Members:
        return {name: value for name, value in vars(self._owner).copy().items() if name not in self._own}

    def _pickled(self, members: Members) -> bytes:
        """Pickle the state. Raise a `SyncObjException` that names the attribute if one cannot be pickled."""
        parts = [consumer._serialize() for consumer in self.consumers]
        try:
            return pickled((self.version, members, parts))
        except Exception as error:
            owners = [(self._owner, members), *zip(self.consumers, parts, strict=True)]
            raise SyncObjException(_unpicklable(owners) or f"the state cannot be pickled: {error!r}") from error


def _replicated(part: object) -> Iterator[tuple[str, Any]]:
    """Yield the versioned methods of `part`. The decorators define one for each version of a function."""
    for name in dir(type(part)):
        function = getattr(type(part), name, None)
        if (
            callable(function)
            and getattr(function, "replicated", False)
            and name != getattr(function, "origName", name)
        ):
            yield name, function


def _unpicklable(owners: Sequence[tuple[object, Members]]) -> str | None:
    """Return an error message for the first attribute that cannot be pickled, or None."""
    for owner, members in owners:
        for name, value in members.items() if isinstance(members, dict) else ():
            try:
                pickled(value)
            except Exception as error:
                return (
                    f"the member {name} of {type(owner).__name__} cannot be pickled ({error!r}), so it cannot be "
                    "replicated; set it before the constructor of SyncObj or SyncObjConsumer is called: it then "
                    "stays local to this process"
                )
    return None
