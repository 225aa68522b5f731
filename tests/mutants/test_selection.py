"""A short run prefers the mutants of changed modules, and stays short."""

from dataclasses import replace
from pathlib import Path

import pytest

from tests.mutants.catalogue import MUTANTS, named
from tests.mutants.mutant import Checks, Simulations
from tests.mutants.selection import ROOT, changed_files, files_of, needs_baseline, select, source_checksum


@pytest.mark.long
@pytest.mark.parametrize("name", ["client_sequence_numbers_are_ignored", "payloads_have_no_bound"])
def test_a_changed_module_selects_its_mutant(name):
    """A mutant runs in every rotation if a module that it patches has changed, and otherwise in some."""
    mutant = named(name)
    patched = {path for path in files_of(mutant) if path.is_relative_to(ROOT / "raftkv")}
    others = [one for one in MUTANTS[::20] if not files_of(one) & patched]
    mutants = [mutant, *others]
    assert all(mutant in select(mutants, 1, rotation, patched) for rotation in range(3))
    assert {mutant in select(mutants, 1, rotation, set()) for rotation in range(len(mutants))} == {True, False}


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
