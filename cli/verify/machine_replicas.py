"""Runs replicas of a user's state machine in separate processes, for `raftkv verify machine`.

All replicas execute the same steps and report their results. The processes differ in everything that differs between
real hosts: set order (PYTHONHASHSEED), clocks, time zone, random numbers and object addresses. They use the same
`MachineState` as production.
"""

import multiprocessing
import os
import random
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from importlib import import_module
from multiprocessing.connection import Connection
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.errors import InvalidSettings, InvariantBroken, RaftkvError
from raftkv.objects import Machine
from raftkv.objects.machine.definition import definition_of
from raftkv.objects.machine.state import COMMAND_ERRORS, MachineState, Raised, Returned, fingerprint
from raftkv.objects.machine.state import Call as Record
from raftkv.objects.machine.state_diff import comparable, reorder_sets

REPLICAS: Final = 3
_ZONES: Final = ("UTC", "WEST+12", "EAST-14")
"""Time zones that never all have the same date."""
_SHIFT_S: Final = 1_000_003.0
_BEGIN_MS: Final = 1_700_000_000_000
_LOAD_SECONDS: Final = 60.0
_ANSWER_SECONDS: Final = 30.0
_SHOWN: Final = 300


class Call(Struct, frozen=True, array_like=True, tag="call"):
    """A step that calls a version of a command, or a query (version 0), `after_ms` after the previous step."""

    name: str
    version: int
    arguments: bytes
    after_ms: int


class Restore(Struct, frozen=True, array_like=True, tag="restore"):
    """A step in which one replica takes a snapshot and restarts from it."""

    replica: int


Step = Call | Restore


class Observation(Struct, frozen=True, array_like=True):
    """A replica's result and state after a step. If `broken` is set, it says why the replica cannot continue."""

    outcome: bytes
    shown: str
    state: bytes
    state_shown: str
    returned: bool = True
    broken: str = ""


_steps: Final[msgspec.msgpack.Decoder[list[Step]]] = msgspec.msgpack.Decoder(list[Step])
_seen: Final[msgspec.msgpack.Decoder[list[Observation]]] = msgspec.msgpack.Decoder(list[Observation])


def load(place: str) -> type[Machine]:
    """Import the class named by ``module:Class``. The current directory is searched too.

    Raises:
        InvalidSettings: The class does not exist or cannot be replicated.
    """
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())
    module, _, name = place.partition(":")
    try:
        found = getattr(import_module(module), name)
    except (ImportError, AttributeError, ValueError) as error:
        raise InvalidSettings(f"{place} is not the MODULE:CLASS of a machine: {error}") from error
    if not (isinstance(found, type) and issubclass(found, Machine)):
        raise InvalidSettings(f"{place} is not a subclass of raftkv.Machine")
    definition_of(found)
    return found


class Replicas:
    """The replica processes. Each `run` starts from a fresh state machine."""

    def __init__(self, connections: list[Connection]) -> None:
        self._connections = connections

    def run(self, steps: Sequence[Step]) -> list[list[Observation]]:
        """Run `steps` and return each replica's results: the initial state, then one per step until it breaks.

        Raises:
            InvariantBroken: A process exited or timed out.
        """
        request = msgspec.msgpack.encode(steps)
        for connection in self._connections:
            connection.send_bytes(request)
        return [self._answer(connection) for connection in self._connections]

    def _answer(self, connection: Connection) -> list[Observation]:
        try:
            if connection.poll(_ANSWER_SECONDS):
                return _seen.decode(connection.recv_bytes())
        except (EOFError, OSError) as error:
            raise InvariantBroken("a replica process has exited") from error
        raise InvariantBroken(f"the machine did not finish the calls within {_ANSWER_SECONDS:g} s")


@contextmanager
def replicas(place: str, seed: int) -> Iterator[Replicas]:
    """Start replicas of the machine class `place`, and terminate them on exit."""
    context = multiprocessing.get_context("spawn")
    connections: list[Connection] = []
    processes = []
    before = dict(os.environ)
    try:
        for number in range(REPLICAS):
            here, there = context.Pipe()
            process = context.Process(target=_work, args=(place, number, there), daemon=True)
            os.environ.update(PYTHONHASHSEED=str(1 + (seed * REPLICAS + number) % 4_000_000_000), TZ=_ZONES[number])
            process.start()
            there.close()
            processes.append(process)
            connections.append(here)
        os.environ.clear()
        os.environ.update(before)
        for connection in connections:
            if not connection.poll(_LOAD_SECONDS):
                raise InvariantBroken(f"a replica process did not load {place} within {_LOAD_SECONDS:g} s")
            connection.recv_bytes()
        yield Replicas(connections)
    except EOFError as error:
        raise InvariantBroken(f"a replica process could not load {place}, although the main process could") from error
    finally:
        os.environ.clear()
        os.environ.update(before)
        for connection in connections:
            connection.close()
        for process in processes:
            process.terminate()
            process.join()


def _work(place: str, number: int, connection: Connection) -> None:
    """The main function of a replica process: run sequences of steps until the pipe closes."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent terminates this process on Ctrl-C
    now, now_ns = time.time, time.time_ns
    time.time = lambda: now() + number * _SHIFT_S
    time.time_ns = lambda: now_ns() + int(number * _SHIFT_S * 1e9)
    kind = load(place)
    connection.send_bytes(b"loaded")
    random.seed(number)  # overrides any seeding by the module: real nodes would not share a random state
    with suppress(EOFError, BrokenPipeError):
        while True:
            steps = _steps.decode(connection.recv_bytes())
            connection.send_bytes(msgspec.msgpack.encode(list(_run(kind, number, steps))))


def _run(kind: type[Machine], number: int, steps: list[Step]) -> Iterator[Observation]:
    state = MachineState(kind)
    time_ms = _BEGIN_MS
    state.apply(
        state.activation_record({name: min(known) for name, known in definition_of(kind).commands.items()}), time_ms
    )
    try:
        yield _observe(state, None)
        for step in steps:
            if isinstance(step, Call):
                time_ms += step.after_ms
                yield _observe(state, _call(state, kind, step, time_ms))
                continue
            if step.replica == number:
                saved = state.snapshot()
                state = MachineState(kind)
                state.restore(saved)
                reorder_sets(state.machine)
            yield _observe(state, None)
    except RaftkvError as error:
        yield Observation(b"", "", b"", "", broken=str(error))
    except COMMAND_ERRORS as error:
        yield Observation(b"", "", b"", "", broken=f"the state cannot be saved: {error!r}")


def _call(state: MachineState, kind: type[Machine], step: Call, time_ms: int) -> object:
    if step.version == 0:
        query = definition_of(kind).queries[step.name]
        try:
            return Returned(query.run(state.machine, query.arguments(step.arguments))[1])
        except COMMAND_ERRORS as error:
            return Raised(error)
    if step.version > state.version(step.name):
        state.apply(state.activation_record({step.name: step.version}), time_ms)
    return state.apply(msgspec.msgpack.encode(Record(step.name, step.version, step.arguments)), time_ms)


def _observe(state: MachineState, outcome: object) -> Observation:
    if isinstance(outcome, Returned):
        encoded, shown = comparable(outcome.value), f"returned {outcome.value!r}"
    elif isinstance(outcome, Raised):
        shown = f"raised {outcome.error!r}"
        encoded = shown.encode(errors="replace")
    else:
        encoded, shown = b"", "did nothing"
    return Observation(
        encoded, shown[:_SHOWN], fingerprint(state.machine), repr(state.machine)[:_SHOWN], isinstance(outcome, Returned)
    )
