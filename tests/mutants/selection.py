"""Chooses and orders the mutants of a partial run. Those of changed modules come first, and the choice rotates."""

import inspect
import pkgutil
import subprocess
import zlib
from functools import partial
from pathlib import Path
from random import Random
from typing import Any

import pytest

from tests.mutants.mutant import Checks, Mutant, Simulations

ROOT = Path(__file__).resolve().parents[2]


def source_checksum(root: Path = ROOT) -> int:
    """Return the default rotation. It changes with the product's source, and needs no git history."""
    return zlib.crc32(b"".join(path.read_bytes() for path in sorted((root / "raftkv").rglob("*.py"))))


def changed_files(base: str, root: Path = ROOT) -> set[Path] | None:
    """Return the files that differ from the commit `base`, or None if git or that commit is missing."""
    command = ["git", "diff", "--name-only", "--relative", "-z", "--end-of-options", base, "--"]
    try:
        done = subprocess.run(command, cwd=root, capture_output=True, check=True, encoding="utf-8")
    except OSError, subprocess.CalledProcessError:
        return None
    return {root / name for name in done.stdout.split("\0") if name}


def files_of(mutant: Mutant) -> set[Path]:
    """Return the files that define the mutant and the classes, modules and functions that it patches."""
    patched: list[object] = [mutant.plant]

    class Recorder(pytest.MonkeyPatch):
        def setattr(self, target: Any, *arguments: Any, **options: Any) -> None:
            if isinstance(target, str):
                patched.append(pkgutil.resolve_name(target.rpartition(".")[0]))
            else:
                patched.extend((target, getattr(target, arguments[0], None)))
            super().setattr(target, *arguments, **options)

    with Recorder.context() as patch:
        mutant.plant(patch)
    return _files_defining(patched)


def _files_defining(objects: list[object]) -> set[Path]:
    names = (getattr(inspect.getmodule(one), "__file__", None) for one in objects)
    return {Path(name).resolve() for name in names if name}


def needs_baseline(mutant: Mutant, changed: set[Path] | None) -> bool:
    """Return whether to run the mutant's detector on the unmodified product.

    pytest does that for component tests. They are repeated only if their file or the mutant's has changed.
    """
    if changed is None or not isinstance(mutant.detector, Checks):
        return True
    tests = [check.func if isinstance(check, partial) else check for check in mutant.detector.checks]
    if not all(getattr(test, "__name__", "").startswith("test_") for test in tests):
        return True
    return bool(_files_defining([mutant.plant, *tests]) & changed)


def spread(mutants: list[Mutant], count: int, rotation: int) -> list[Mutant]:
    """Return at most `count` evenly spaced mutants. Each step of `rotation` moves them by one place."""
    count = min(count, len(mutants))
    return [mutants[(place * len(mutants) // count + rotation) % len(mutants)] for place in range(count)]


def select(mutants: list[Mutant], sample: int | None, rotation: int, changed: set[Path] | None = None) -> list[Mutant]:
    """Return the mutants to run, in their given order. If `changed` is None, every file counts as changed.

    Only `sample` of them need simulated clusters, however much has changed. Changed files get three quarters of
    these places, if they need them.
    """
    affected = {mutant.name for mutant in mutants if changed is None or files_of(mutant) & changed}
    slow = [mutant for mutant in mutants if isinstance(mutant.detector, Simulations)]
    slow_others = [mutant for mutant in slow if mutant.name not in affected]
    places = len(slow) if sample is None else sample
    reserved = min(places // 4, len(slow_others))
    kept = spread([mutant for mutant in slow if mutant.name in affected], places - reserved, rotation)
    kept += spread(slow_others, places - len(kept), rotation)
    left_out = {mutant.name for mutant in slow} - {mutant.name for mutant in kept}
    return [mutant for mutant in mutants if mutant.name not in left_out]


def by_priority(mutants: list[Mutant], rotation: int, changed: set[Path] | None) -> list[Mutant]:
    """Return the mutants in an order that `rotation` draws, with those of changed files first."""
    shuffled = Random(rotation).sample(mutants, len(mutants))
    return shuffled if changed is None else sorted(shuffled, key=lambda mutant: not files_of(mutant) & changed)
