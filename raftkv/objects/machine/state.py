"""Deterministic application of journal records to a `Machine`.

The journal is the stream in the cluster that records each call of the machine's commands. Every process follows it and
reaches the same state, whether it replays all records or starts from a snapshot.

Invariants:
- A command runs only in the version that is active at its position in the journal. A call encoded for another version
  yields `Superseded`, and its caller encodes it again.
- A command that raises changes nothing. Rollback restores the last saved state and replays the commands since. It costs
  about one copy of the state, and nothing while commands succeed.
- A saved state restores exactly. A state with two references to one mutable object would not, so it is not saved.
- A process that lacks the code for a record stops following. It never skips or guesses.
"""

from __future__ import annotations

import sys
from copy import deepcopy
from datetime import UTC, datetime
from typing import Any, Final

import msgspec
from msgspec import Struct

from raftkv.errors import Corrupt, InvalidRequest, InvalidSettings, InvariantBroken, Unavailable, UnknownFormat
from raftkv.events import event_logger
from raftkv.objects.machine.alias_check import check_restorable
from raftkv.objects.machine.definition import MachineBase, Method, definition_of
from raftkv.objects.machine.state_diff import comparable, reorder_sets

COMMAND_ERRORS: Final = (Exception, SystemExit)
"""Exceptions that count as a command's outcome during rollback and dry runs."""
_MIN_REPLAY_BYTES: Final = 1 << 20
_CHEAP_REPLAY_COMMANDS: Final = 100
"""Replaying up to this many commands is cheaper than saving the state."""
_DEPTH: Final = 64
"""Stack depth at which every command starts."""
_CALL_BYTES: Final = 100
"""Overhead charged per call, in addition to its arguments."""

_events = event_logger()


class Call(Struct, frozen=True, array_like=True, tag="call"):
    """Journal record that runs a command. `arguments` are encoded for the signature of `version`."""

    command: str
    version: int
    arguments: bytes


class ActiveVersion(Struct, frozen=True, array_like=True):
    """The active version of a command and its parameter names."""

    version: int
    parameters: list[str]


class Activation(Struct, frozen=True, array_like=True, tag="agreed"):
    """Journal record that activates these command versions. Its tag is part of the stored format."""

    commands: dict[str, ActiveVersion]


class Saved(Struct, frozen=True, array_like=True):
    """A snapshot: the active versions, the log time and the serialised machine."""

    commands: dict[str, ActiveVersion]
    time_ms: int
    state: bytes


class Returned(Struct, frozen=True):
    """Outcome: the command returned. `value` is a copy of its result."""

    value: Any


class Raised(Struct, frozen=True):
    """Outcome: the command raised `error` and was rolled back."""

    error: BaseException


class Superseded(Struct, frozen=True):
    """Outcome: the command did not run, because another version was activated after it was encoded."""


Outcome = Returned | Raised | Superseded

_records: Final[msgspec.msgpack.Decoder[Call | Activation]] = msgspec.msgpack.Decoder(Call | Activation)


class MachineState:
    """Implements the journal follower's `State` for a machine of class `kind`.

    Raises:
        InvalidSettings: The class cannot be replicated.
    """

    def __init__(self, kind: type[MachineBase]) -> None:
        self._kind = kind
        self._definition = definition_of(kind)
        self._active: dict[str, ActiveVersion] = {}
        self._time_ms = 0
        try:
            self._saved = kind().snapshot()
            self.machine = self._restored(self._saved)
        except Exception as error:
            raise InvalidSettings(
                f"{kind.__name__}() does not give an initial state that can be saved and restored: {error}"
            ) from error
        self._replay: list[tuple[Call, int]] = []
        """The commands applied after `_saved`, with their log times."""
        self._replay_bytes = 0

    # The State interface.

    def apply(self, record: bytes, time_ms: int) -> Outcome | None:
        """Apply one record. Return the outcome of a call, or None for an `Activation`.

        Raises:
            UnknownFormat: The class lacks the command version that the record needs.
            Corrupt: Another program wrote the record.
        """
        try:
            decoded = _records.decode(record)
        except msgspec.DecodeError as error:
            raise Corrupt(
                f"the journal of a {self._kind.__name__} has a malformed record ({error}); another program wrote it"
            ) from error
        if isinstance(decoded, Activation):
            self._activate(
                {name: active for name, active in decoded.commands.items() if active.version > self.version(name)}
            )
            return None
        if self.version(decoded.command) != decoded.version:
            return Superseded()
        method = self._method(decoded.command, decoded.version)
        arguments = method.arguments(decoded.arguments)
        self._time_ms = time_ms
        self.machine.now = _time(time_ms)
        try:
            value = _run_at_fixed_depth(method, self.machine, arguments)
        except (MemoryError, KeyboardInterrupt):  # local to this process, so not a deterministic outcome
            raise
        except BaseException as error:  # if it propagated, this record would stop every process that replays it
            self._roll_back()
            return Raised(_without_padding(error))
        self._replay.append((decoded, time_ms))
        self._replay_bytes += len(decoded.arguments) + _CALL_BYTES
        if self._replay_bytes > max(_MIN_REPLAY_BYTES, 2 * len(self._saved)):
            self._try_to_save()
        return Returned(value)

    def snapshot(self) -> bytes:
        """Serialise the state together with the active versions and the log time."""
        self._save()
        return msgspec.msgpack.encode(Saved(self._active, self._time_ms, self._saved))

    def restore(self, snapshot: bytes) -> None:
        """Replace the state with the output of `snapshot`.

        Raises:
            UnknownFormat: The snapshot belongs to another class or to a newer version of this one.
        """
        try:
            saved = msgspec.msgpack.decode(snapshot, type=Saved)
            machine = self._restored(saved.state)
        except msgspec.DecodeError as error:
            raise UnknownFormat(f"the snapshot does not match this {self._kind.__name__}: {error}") from error
        self._activate(saved.commands)
        self.machine, self._time_ms, self._saved = machine, saved.time_ms, saved.state
        self.machine.now = _time(saved.time_ms)
        self._replay, self._replay_bytes = [], 0

    # Command versions.

    def version(self, name: str) -> int:
        """Return the active version of the command `name`, or 0 if there is none."""
        active = self._active.get(name)
        return 0 if active is None else active.version

    def activation_record(self, versions: dict[str, int]) -> bytes:
        """Return the record that activates these command `versions`."""
        commands = {
            name: ActiveVersion(version, self._method(name, version).parameters) for name, version in versions.items()
        }
        return msgspec.msgpack.encode(Activation(commands))

    def _activate(self, commands: dict[str, ActiveVersion]) -> None:
        for name, active in commands.items():
            parameters = self._method(name, active.version).parameters
            if parameters != active.parameters:
                raise UnknownFormat(
                    f"version {active.version} of the command {name} has the parameters {active.parameters} in other "
                    f"programs, and {parameters} in this {self._kind.__name__}; give the changed command another "
                    "version"
                )
        self._active = {**self._active, **commands}

    def _method(self, name: str, version: int) -> Method:
        method = self._definition.commands.get(name, {}).get(version)
        if method is None:
            raise UnknownFormat(
                f"the cluster uses version {version} of the command {name}, which {self._kind.__name__} does not have "
                "in this program; run the same code everywhere"
            )
        return method

    def call(self, name: str, args: tuple[object, ...], named: dict[str, object]) -> Call:
        """Return the record for a call of the command `name`, encoded for its active version.

        Raises:
            TypeError, InvalidRequest: The arguments do not match the command.
            Unavailable: The version that accepts these arguments is not active yet.
        """
        newest = self._definition.newest[name]
        version = self.version(name)
        not_active = (
            f"version {newest} of {self._kind.__name__}.{name} is not active until the programs on all nodes support it"
        )
        if version == 0:
            raise Unavailable(not_active)
        try:
            return Call(name, version, self._method(name, version).encode(args, named))
        except (TypeError, InvalidRequest) as error:
            if version == newest:
                raise
            self._method(name, newest).encode(args, named)
            raise Unavailable(
                f"{not_active}, and version {version} does not accept these arguments: {error}"
            ) from error

    def query(self, name: str, args: tuple[object, ...], named: dict[str, object], check: bool) -> Any:
        """Run the query `name`. With `check`, run it on a copy and verify that it changes nothing.

        Raises:
            TypeError: The arguments do not match the signature.
            InvalidRequest: An argument has the wrong type, or the check found that the query changes the state.
            Exception: Anything that the query raises.
        """
        method = self._definition.queries[name]
        machine = deepcopy(self.machine) if check else self.machine
        value = method.run(machine, method.arguments(method.encode(args, named)))
        if check and fingerprint(machine) != fingerprint(self.machine):
            raise InvalidRequest(f"{method.name} is a query but changes the state; the change was discarded")
        return value

    # Saving and rollback.

    def _restored(self, state: bytes) -> MachineBase:
        machine = self._kind()
        machine.restore(state)
        return machine

    def _save(self) -> None:
        """Make the current state the base for rollbacks and snapshots.

        Raises:
            ValueError: The state would not restore exactly.
        """
        check_restorable(self.machine)
        state = self.machine.snapshot()
        self._restored(state)  # verify that it loads before the commands that built it are discarded
        self._saved = state
        self._replay, self._replay_bytes = [], 0

    def _try_to_save(self) -> None:
        try:
            self._save()
        except Exception as error:  # the previous base still works, with more commands to replay
            self._replay_bytes = 0
            _events.exception("state_not_saved", machine=self._kind.__name__, reason=repr(error))

    def _roll_back(self) -> None:
        """Roll back the command that just raised."""
        machine = self._restored(self._saved)
        for call, time_ms in self._replay:
            method = self._method(call.command, call.version)
            try:
                _run(method, machine, call, time_ms)
            except COMMAND_ERRORS as error:
                raise InvariantBroken(
                    f"{method.name} is not deterministic: replayed on the same state, it raised {error!r}"
                ) from error
        self.machine = machine
        self.machine.now = _time(self._time_ms)
        if len(self._replay) > _CHEAP_REPLAY_COMMANDS:
            self._try_to_save()

    # Determinism checks.

    def dry_run(self, call: Call) -> None:
        """Run `call` on two copies of the state: a deep copy and one restored from a snapshot.

        Raises:
            InvalidRequest: The results or states differ, or the resulting state cannot be saved.
        """
        method = self._method(call.command, call.version)
        try:
            machines = deepcopy(self.machine), self._restored(self.machine.snapshot())
            reorder_sets(machines[1])
            results = [self._dry_run_outcome(method, machine, call) for machine in machines]
            if results[0][1] is not None:
                self._check_round_trip(machines[0])
            differing = [pair for pair in zip(*results, strict=True) if fingerprint(pair[0]) != fingerprint(pair[1])]
        except (TypeError, ValueError, OverflowError, RecursionError) as error:
            raise InvalidRequest(
                f"{method.name} was not sent because the resulting state could not be saved: {error}"
            ) from error
        if differing:
            one, other = differing[0]
            raise InvalidRequest(
                f"{method.name} was not sent because it is not deterministic: two runs on the same state gave "
                f"{one!r:.200} and {other!r:.200}"
            )

    def _check_round_trip(self, machine: MachineBase) -> None:
        """Raise TypeError or ValueError unless `machine` restores exactly from its snapshot."""
        check_restorable(machine)
        if fingerprint(self._restored(machine.snapshot())) != fingerprint(machine):
            raise ValueError("a value does not match its annotation and would be restored differently")

    def _dry_run_outcome(self, method: Method, machine: MachineBase, call: Call) -> tuple[object, object]:
        """Run `call` and return (result, machine), or (repr of the exception, None) if it raises."""
        try:
            return _run(method, machine, call, self._time_ms), machine
        except COMMAND_ERRORS as error:
            return repr(error), None


def _run(method: Method, machine: MachineBase, call: Call, time_ms: int) -> Any:
    machine.now = _time(time_ms)
    return _run_at_fixed_depth(method, machine, method.arguments(call.arguments))


def _run_at_fixed_depth(method: Method, machine: MachineBase, arguments: dict[str, Any]) -> Any:
    """Run a command at a fixed stack depth, so that it hits the recursion limit at the same point everywhere."""
    depth, frame = 0, sys._getframe()
    while (frame := frame.f_back) is not None:  # type: ignore[assignment]
        depth += 1
    return _pad_stack(_DEPTH - depth, method, machine, arguments)


def _pad_stack(more: int, method: Method, machine: MachineBase, arguments: dict[str, Any]) -> Any:
    return method.run(machine, arguments) if more <= 0 else _pad_stack(more - 1, method, machine, arguments)


def _without_padding(error: BaseException) -> BaseException:
    """Return `error` with this module's frames removed from the top of its traceback."""
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_frame.f_code.co_filename == __file__:
        traceback = traceback.tb_next
    return error.with_traceback(traceback)


def fingerprint(value: object) -> bytes:
    """Return `comparable` bytes for `value`. A machine with a custom `snapshot` is compared by its snapshot."""
    return (
        value.snapshot()
        if isinstance(value, MachineBase) and type(value).snapshot is not MachineBase.snapshot
        else comparable(value)
    )


def _time(time_ms: int) -> datetime:
    return datetime.fromtimestamp(time_ms / 1000, UTC)
