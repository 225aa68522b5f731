"""A short run of each fuzz target on its corpus, mutations and random bytes. `tests.mutants.parsers` has their mutants."""

import gc
from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.fuzz import engine
from tests.fuzz.checks import steps_of
from tests.fuzz.target import Target
from tests.fuzz.targets import TARGETS
from tests.scale import scaled

BRIEF = settings(max_examples=scaled(50), deadline=None, suppress_health_check=list(HealthCheck), database=None)

every_target = pytest.mark.parametrize("target", TARGETS.values(), ids=TARGETS)


@pytest.fixture(autouse=True)
def _quiet() -> None:
    """No log events, for as long as a test runs."""
    engine.quiet()


@every_target
def test_the_corpus_breaks_nothing(target: Target) -> None:
    """Every valid encoding, and every input that ever found something, keeps all properties; the corpus is there and
    small."""
    inputs = engine.corpus(target)
    assert set(target.seeds()) <= set(inputs), "run `python -m tests.fuzz.make_corpus`"
    assert sum(map(len, inputs)) <= 64 << 10
    for data in inputs:
        target.run(data)


@every_target
def test_changed_encodings_break_nothing(target: Target) -> None:
    """Valid encodings with flips, cuts, splices, extreme numbers and other items, their checksums right again, keep all
    properties."""
    inputs = engine.corpus(target)

    @BRIEF
    @given(st.sampled_from(inputs), st.integers(0, (1 << 64) - 1))
    def check(data: bytes, seed: int) -> None:
        rng = Random(seed)
        for _ in range(8):
            target.run(engine.changed(target, data, rng, inputs))

    check()


@every_target
def test_any_bytes_break_nothing(target: Target) -> None:
    """Bytes that are no encoding of anything keep all properties."""

    @BRIEF
    @given(st.binary(max_size=300))
    def check(data: bytes) -> None:
        target.run(data)

    check()


def test_the_loop_without_atheris_reports_what_it_finds() -> None:
    """The loop ends at the first input that breaks a property, and returns it."""

    def fragile(data: bytes) -> None:
        if data.endswith(b"\xff"):
            raise AssertionError("found")

    target = Target("fragile", fragile, lambda: [b"seed"])
    count, broken = engine.by_mutation(target, target.seeds(), Random(5), lambda count: count < 50_000)
    assert 0 < count <= 50_000
    assert broken is not None
    assert broken.endswith(b"\xff")


def test_no_garbage_collection_adds_to_a_count_of_calls():
    was_enabled = gc.isenabled()
    assert steps_of(gc.isenabled)[0] is False
    assert gc.isenabled() == was_enabled
