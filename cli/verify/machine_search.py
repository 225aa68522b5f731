"""Generates sequences of steps for a machine's replicas, and shrinks any sequence that exposes a difference.

After each step, all replicas must have the same result and the same state. A query, a command that raises, and a
restart from a snapshot must leave the state unchanged.
"""

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from tempfile import TemporaryDirectory

import msgspec
from hypothesis import HealthCheck, Phase, Verbosity, given, settings
from hypothesis import seed as seeded
from hypothesis import strategies as st
from hypothesis.configuration import set_hypothesis_home_dir
from hypothesis.errors import HypothesisException
from msgspec import Struct

from raftkv.errors import InvariantBroken
from raftkv.objects import Machine
from raftkv.objects.machine.definition import Method, definition_of
from raftkv_cli.verify.machine_replicas import REPLICAS, Call, Observation, Replicas, Restore, Step
from raftkv_cli.verify.machine_strategies import Values


class Difference(Struct, frozen=True):
    """A violation, described by `what`, that appears at the last of `steps`."""

    what: str
    steps: list[str]


class Count(Struct):
    """How often a command version or a query was called, and how often it returned without raising."""

    name: str
    version: int | None
    called: int = 0
    returned: int = 0


class Search(Struct, frozen=True):
    """The result of a search."""

    machine: str
    seed: int
    sequences: int
    calls: list[Count]
    found: Difference | None


class _Differs(Exception):
    """Marks a sequence as failing, so that hypothesis shrinks it."""


class _ReplicasGone(BaseException):
    """Aborts hypothesis without shrinking, because the replica processes are gone."""


def search(kind: type[Machine], replicas: Replicas, seed: int, count: int) -> Search:
    """Run up to `count` sequences on `replicas`, stopping at the first difference and shrinking it.

    Raises:
        InvalidSettings: Values cannot be generated for the type of a parameter.
    """
    methods = _methods(kind)
    calls = {key: Count(key[0], key[1] or None) for key in methods}
    tried: Counter[str] = Counter()
    found: list[tuple[int, str, list[Step]]] = []

    @seeded(seed)
    @settings(
        max_examples=count,
        database=None,
        deadline=None,
        verbosity=Verbosity.quiet,
        phases=[Phase.generate, Phase.shrink],
        suppress_health_check=list(HealthCheck),
        report_multiple_bugs=False,
    )
    @given(st.lists(st.lists(_step(methods))))
    def attempt(parts: list[list[Step]]) -> None:
        steps = [step for part in parts for step in part]
        try:
            seen = replicas.run(steps)
        except InvariantBroken as error:
            found.append((len(steps), str(error), steps))
            raise _ReplicasGone from error
        if not found:
            tried["sequences"] += 1
            _count(calls, steps, seen[0])
        violation = find_violation(steps, seen)
        if violation is not None:
            what, last = violation
            found.append((last, what, steps[:last]))
            raise _Differs

    with TemporaryDirectory() as directory:
        set_hypothesis_home_dir(directory)
        with suppress(
            _Differs, _ReplicasGone, HypothesisException
        ):  # HypothesisException: a failure that depends on randomness may not reproduce
            attempt()
    set_hypothesis_home_dir(None)
    difference = None
    if found:
        _, what, steps = min(found, key=lambda one: (one[0], sum(len(msgspec.msgpack.encode(step)) for step in one[2])))
        difference = Difference(what, [_shown(methods, step) for step in steps])
    return Search(f"{kind.__module__}:{kind.__qualname__}", seed, tried["sequences"], list(calls.values()), difference)


def _methods(kind: type[Machine]) -> dict[tuple[str, int], Method]:
    """Return all commands and queries by (name, version). Queries have version 0."""
    definition = definition_of(kind)
    commands = {
        (name, version): method for name, known in definition.commands.items() for version, method in known.items()
    }
    return commands | {(name, 0): method for name, method in definition.queries.items()}


def _step(methods: dict[tuple[str, int], Method]) -> st.SearchStrategy[Step]:
    values = Values()
    later = st.sampled_from([1, 0, 1000, 86_400_000])
    calls = [
        st.builds(Call, st.just(name), st.just(version), _arguments(values, method), later)
        for (name, version), method in methods.items()
    ]  # fmt: skip
    return st.one_of(*calls, st.builds(Restore, st.integers(0, REPLICAS - 1)))


def _arguments(values: Values, method: Method) -> st.SearchStrategy[bytes]:
    return values.of(msgspec.inspect.type_info(method.arguments_type)).map(msgspec.msgpack.encode)


def find_violation(steps: Sequence[Step], seen: Sequence[Sequence[Observation]]) -> tuple[str, int] | None:
    """Return the first violation in the replicas' results and the number of steps that led to it, or None."""
    before: Sequence[Observation] = ()
    for number, rows in enumerate(zip(*seen, strict=False)):
        step = steps[number - 1] if number else None
        for row in rows:
            if row.broken:
                return row.broken, number
        for what, values in (
            ("it", {row.outcome: row.shown for row in rows}),
            ("the state became", {row.state: row.state_shown for row in rows}),
        ):
            if len(values) > 1:
                return f"the replicas differ: {what} {' and '.join(values.values())}", number
        if before and before[0].state != rows[0].state:
            if isinstance(step, Restore):
                return (
                    f"restoring a snapshot changed the state from {before[0].state_shown} to {rows[0].state_shown}",
                    number,
                )
            if isinstance(step, Call) and (step.version == 0 or not rows[0].returned):
                return (
                    (
                        f"{'a query' if step.version == 0 else 'an exception'} has changed the state to "
                        f"{rows[0].state_shown}"
                    ),
                    number,
                )
        before = rows
    return None


def _count(calls: dict[tuple[str, int], Count], steps: Sequence[Step], seen: Sequence[Observation]) -> None:
    for step, row in zip(steps, seen[1:], strict=False):
        if isinstance(step, Call) and row.outcome:  # empty if the call was skipped because a newer version is active
            count = calls[step.name, step.version]
            count.called += 1
            count.returned += row.returned


def _shown(methods: dict[tuple[str, int], Method], step: Step) -> str:
    """Format a step as a Python call."""
    if isinstance(step, Restore):
        return f"(replica {step.replica + 1} restores its state from a snapshot)"
    method = methods[step.name, step.version]
    arguments = ", ".join(f"{name}={value!r}" for name, value in method.arguments(step.arguments).items())
    return f"{method.function.__name__}({arguments})"
