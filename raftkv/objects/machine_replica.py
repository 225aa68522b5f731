"""What `Machine.replicated` returns: an object with the methods of the class, each of which asks the state that follows the journal.

The hash ``name:programs`` says for each node which commands its program knows, and in which versions. A program writes that down before it
reads the journal to its end. Whoever then finds that all of them know a newer version has it used, by a record of the journal. So a version
is used when all know it; a program that comes later and does not know it finds the record, and is refused.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from copy import copy
from datetime import datetime
from functools import wraps
from typing import Any, Final, Self, cast

import msgspec

from raftkv.client import Client
from raftkv.client.url import DEFAULT_TIMEOUT_S, check_timeout
from raftkv.errors import Corrupt, InvalidRequest, InvalidSettings, Unavailable
from raftkv.objects.host import Host
from raftkv.objects.journal import Journal
from raftkv.objects.machine import AnyMachine, Machine, definition_of, running
from raftkv.objects.machine_state import Call, MachineState, Raised, Returned
from raftkv.objects.node import Node
from raftkv.objects.replicated import REPR_SECONDS

_MOST_SHOWN: Final = 1_000
_programs: Final = msgspec.json.Decoder(dict[str, list[int]])


class Replica:
    """The state of a machine in this process, and how it is asked: for so many seconds, and whether for the newest."""

    def __init__(self, kind: type[Machine], where: Node | Client[bytes] | Client[str], name: str, check: bool) -> None:
        self._where = where
        self._name = name
        self._state = MachineState(kind)
        self._host = Host(Journal(where, name), self._state)
        self._known = {name: sorted(versions) for name, versions in definition_of(kind).commands.items()}
        self._check = check
        self.timeout_s = DEFAULT_TIMEOUT_S
        self.consistent = False

    def start(self, timeout_s: float) -> None:
        """Follow the journal from now on. Raises what `Machine.replicated` does."""
        end_s = time.monotonic() + timeout_s
        if isinstance(self._where, Node):
            self._where.client.within(timeout_s).hset(self._programs_key, self._where.name, msgspec.json.encode(self._known))
        # Not in the main thread: what a handler of signals raises there would count as raised by the command that runs. And not in a pool,
        # for whose threads the interpreter would wait when such a handler ends the program.
        opened: Future[None] = Future()
        threading.Thread(target=self._open, args=(opened, end_s), name=f"{self._name}-open", daemon=True).start()
        try:
            opened.result()
            self._host.run()
            if self._agree(end_s):
                self._host.wait_until_saved(_left_s(end_s))  # this program may end at once, and the next one lack the older versions
        except BaseException:
            self._host.close()
            raise

    def _open(self, opened: Future[None], end_s: float) -> None:
        try:
            self._host.open(_left_s(end_s))
        except BaseException as error:
            opened.set_exception(error)
        else:
            opened.set_result(None)

    def close(self) -> None:
        """See `Machine.close`."""
        self._host.close()

    def command(self, name: str, args: tuple[object, ...], named: dict[str, object]) -> Any:
        """What the command `name` comes to, which is run everywhere."""
        self._check_here(name)
        end_s = time.monotonic() + self.timeout_s
        while True:
            call = self._call(name, args, named, end_s)
            if self._check:
                with self._host.lock:
                    self._state.rehearse(call)
            outcome = self._host.call(msgspec.msgpack.encode(call), _left_s(end_s))
            if isinstance(outcome, Returned):
                return outcome.value
            if isinstance(outcome, Raised):
                raise outcome.error

    def _call(self, name: str, args: tuple[object, ...], named: dict[str, object], end_s: float) -> Call:
        try:
            return self._state.call(name, args, named)
        except Unavailable:  # unless all have come to know it since
            if not self._agree(end_s):
                raise
            self._host.wait_until_saved(_left_s(end_s) / 2)  # as at the start; the command needs time too
            return self._state.call(name, args, named)

    def query(self, name: str, args: tuple[object, ...], named: dict[str, object]) -> Any:
        """What the query `name` comes to, with the state of this process."""
        self._check_here(name)
        if self.consistent:
            self._host.catch_up(self.timeout_s)
        with self._host.lock:
            self._host.check()  # again, for the state may have failed while this thread waited
            return self._state.query(name, args, named, self._check)

    def _check_here(self, name: str) -> None:
        """Raise what keeps this thread from asking for `name`."""
        if isinstance(self._where, Node):
            _ = self._where.client  # which a node has as long as it runs
        else:
            self._where._pool.check()  # a client that was closed hears nothing any more
        self._host.check()
        if (outer := running()) is not None:
            raise InvalidRequest(f"{outer} asks for {name} of the replicated {self._name}; it may only use its own state: self.{name}(…)")

    @property
    def now(self) -> datetime:
        """The time of the newest command."""
        return self._state.machine.now

    def shown(self) -> str:
        """The state, for people."""
        if not self._host.lock.acquire(timeout=REPR_SECONDS):
            return f"{self._name}, in which a command runs"
        try:
            state = repr(self._state.machine)
        finally:
            self._host.lock.release()
        return state if len(state) <= _MOST_SHOWN else f"{state[:_MOST_SHOWN]}…"

    def view(self, timeout_s: float, consistent: bool) -> Replica:
        """The same state, asked otherwise."""
        replica = copy(self)
        replica.timeout_s, replica.consistent = timeout_s, consistent
        return replica

    @property
    def _programs_key(self) -> str:
        return f"{self._name}:programs"

    def _agree(self, end_s: float) -> bool:
        """Have the newest versions used that the programs of all nodes know; whether any of them was not used before."""
        client = self._where.client if isinstance(self._where, Node) else self._where.in_bytes()
        stored = client.reading("linearizable").within(_left_s(end_s)).hgetall(self._programs_key)
        try:
            programs = [self._known, *map(_programs.decode, stored.values())]
        except msgspec.DecodeError as error:
            raise Corrupt(f"the key {self._programs_key} does not say what programs know ({error}); something else wrote it") from error
        newer = {name: version for name, version in common_versions(programs).items() if version > self._state.version(name)}
        if newer:
            self._host.call(self._state.agreement(newer), _left_s(end_s))
            self._host.checkpoint()  # so that nobody needs older versions who comes from now on
        return bool(newer)


def common_versions(programs: Sequence[dict[str, list[int]]]) -> dict[str, int]:
    """Of each command that all `programs` know in some version, the newest such version."""
    common = {name: set[int].intersection(*(set(program.get(name, ())) for program in programs)) for name in programs[0]}
    return {name: max(versions) for name, versions in common.items() if versions}


def _left_s(end_s: float) -> float:
    """How many seconds there are until `end_s`; a moment at least, in which a call says why it came to nothing."""
    return max(end_s - time.monotonic(), 0.001)


class Asking:
    """What stands in the place of the methods of `Machine` where a machine is replicated."""

    _replica: Replica

    def __init_subclass__(cls) -> None:
        """These classes are made below, and have no state of their own that a dataclass would hold."""

    def _with(self, replica: Replica) -> Self:
        asking = object.__new__(type(self))
        asking._replica = replica
        return asking

    @property
    def now(self) -> datetime:
        """See `Machine`."""
        return self._replica.now

    def within(self, timeout: float) -> Self:
        """See `Machine`."""
        return self._with(self._replica.view(check_timeout(timeout), self._replica.consistent))

    def consistent(self) -> Self:
        """See `Machine`."""
        return self._with(self._replica.view(self._replica.timeout_s, consistent=True))

    def close(self) -> None:
        """See `Machine`."""
        self._replica.close()

    def __repr__(self) -> str:
        return f"<replicated {self._replica.shown()}>"

    __eq__ = object.__eq__
    __hash__ = object.__hash__


def replicate(
    kind: type[AnyMachine], where: Node | Client[bytes] | Client[str], name: str, timeout_s: float, check: bool | None
) -> AnyMachine:
    """See `Machine.replicated`."""
    if not isinstance(where, Node | Client):
        raise InvalidSettings(f"a machine is kept by a raftkv.Node, or by what raftkv.connect returns, not by a {type(where).__name__}")
    replica = Replica(kind, where, name, sys.flags.dev_mode if check is None else check)
    replica.start(check_timeout(timeout_s))
    asking = object.__new__(_asking(kind))
    asking._replica = replica
    return cast(AnyMachine, asking)


def _asking(kind: type[Machine]) -> type[Asking]:
    """A subclass of `kind` whose commands and queries ask a replica, and whose fields say that they are not here."""
    definition = definition_of(kind)
    members: dict[str, object] = {name: _hidden(kind, name) for name in definition.fields}
    members |= {name: _method(getattr(kind, name), Replica.command) for name in definition.commands}
    members |= {name: _method(getattr(kind, name), Replica.query) for name in definition.queries}
    return type(kind.__name__, (Asking, kind), {"__module__": kind.__module__, "__doc__": kind.__doc__, **members})


def _method(function: Callable[..., Any], ask: Callable[[Replica, str, tuple[object, ...], dict[str, object]], Any]) -> Callable[..., Any]:
    @wraps(function)
    def method(self: Asking, *args: object, **named: object) -> Any:
        return ask(self._replica, function.__name__, args, named)

    return method


def _hidden(kind: type[Machine], name: str) -> property:
    def refuse(*_: object) -> None:
        raise AttributeError(f"{name} is a part of the state of a replicated {kind.__name__}; read it by a query, change it by a command")

    return property(refuse, refuse)
