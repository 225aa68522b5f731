"""A short run prefers the mutants of changed modules, and stays short."""

import signal
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.mutants import runner
from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.mutant import Checks, Simulations
from tests.mutants.selection import ROOT, by_priority, changed_files, files_of, needs_baseline, select, source_checksum


@pytest.mark.long
def test_a_changed_module_selects_its_mutant():
    """A mutant runs in every rotation if a module that it patches has changed, and otherwise in some."""
    mutant = named("client_sequence_numbers_are_ignored")
    patched = {path for path in files_of(mutant) if path.is_relative_to(ROOT / "raftkv")}
    others = [one for one in MUTANTS[::20] if not files_of(one) & patched]
    mutants = [mutant, *others]
    assert all(mutant in select(mutants, 1, rotation, patched) for rotation in range(3))
    assert {mutant in select(mutants, 1, rotation, set()) for rotation in range(len(mutants))} == {True, False}
    assert {by_priority(mutants, rotation, patched)[0].name for rotation in range(3)} == {mutant.name}
    assert len({by_priority(mutants, rotation, set())[0].name for rotation in range(3)}) > 1


@pytest.mark.usefixtures("own_logging")
@pytest.mark.parametrize("disguised", [False, True])
def test_a_time_limit_leaves_time_for_searches_and_discards_the_interrupted_one(monkeypatch, disguised):
    clock = SimpleNamespace(now=0, monotonic=lambda: clock.now)

    def run_mutant(name):
        clock.now += 100
        if clock.now > 600:
            try:
                signal.raise_signal(signal.SIGALRM)
            except runner.OutOfTime:
                if not disguised:
                    raise
        return name

    monkeypatch.setattr(runner, "time", clock)
    monkeypatch.setattr(runner, "run_mutant", run_mutant)
    monkeypatch.setattr(runner, "needs_baseline", lambda mutant, changed: False)
    fixed, searched = ([one for one in MUTANTS if isinstance(one.detector, kind)] for kind in (Checks, Simulations))
    expected = [mutant.name for mutant in fixed[:4] + searched[:2]]
    assert list(runner.results_within(650, searched + fixed, None)) == expected
    assert clock.now == 700


@pytest.mark.long
def test_the_sample_is_bounded_when_everything_has_changed():
    """Changes never add to the mutants that need simulated clusters."""
    selected = select(MUTANTS, 8, 0, set((ROOT / "raftkv").rglob("*.py")))
    assert sum(isinstance(mutant.detector, Simulations) for mutant in selected) == 8


def test_selection_needs_no_history(tmp_path, monkeypatch):
    """Without the base commit or without git, the changes are unknown, and the sample still rotates."""
    assert changed_files("HEAD~1000000") is None
    monkeypatch.setenv("PATH", str(tmp_path))
    assert changed_files("HEAD") is None
    (tmp_path / "raftkv").mkdir()
    before = source_checksum(tmp_path)
    (tmp_path / "raftkv/new.py").write_bytes(b"pass\n")
    assert source_checksum(tmp_path) != before


def test_a_baseline_is_left_out_only_for_an_unchanged_test_that_pytest_runs():
    mutant = replace(named("payloads_have_no_bound"), detector=Checks((test_selection_needs_no_history,)))
    assert not needs_baseline(mutant, set())
    assert needs_baseline(mutant, None)
    assert needs_baseline(mutant, {Path(__file__).resolve()})
    assert needs_baseline(mutant, files_of(mutant))
    assert needs_baseline(replace(mutant, detector=Checks((lambda: None,))), set())
    assert needs_baseline(replace(mutant, detector=Simulations(())), set())
