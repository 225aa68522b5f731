"""The order of a run: chapter by chapter, in each round after round, and in each round one system after the other, A B A B.

So a machine that gets slower meanwhile does so for all. Only the system whose turn it is runs, with new data.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Protocol, TypeVar

from raftkv_bench.machine import describe, fsync_ms
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.results import Notebook, Results, SystemFacts
from raftkv_bench.systems.servers import Servers

Measure = Callable[[Path, Notebook], None]
"""One turn of a system: its data goes into an empty directory, what it comes to into the notebook."""
Kind = TypeVar("Kind", bound=Servers)


@dataclass(frozen=True)
class Chapter:
    """What is measured together. `turns`: by the names of the systems."""

    title: str
    turns: Mapping[str, Measure]
    rounds: int = 1


class System(Protocol):
    """What takes part: a class of servers, or anything that says the same of itself."""

    name: str
    settings: str

    def missing(self) -> str | None:
        """What keeps it from being measured here, and how to install it."""

    def version(self) -> str:
        """The version that is installed."""


class Progress(Protocol):
    """Shows how far a run is."""

    def turn(self, title: str, system: str, round_: str) -> None:
        """The next turn begins."""

    def say(self, text: str) -> None:
        """What happens in this turn now."""


def on(workload: Callable[[Kind, Notebook], None], *systems: type[Kind]) -> dict[str, Measure]:
    """Turns in which `workload` measures new servers of each of `systems`."""

    def turn(system: type[Kind]) -> Measure:
        def measure(directory: Path, notebook: Notebook) -> None:
            with system(directory) as servers:
                workload(servers, notebook)

        return measure

    return {system.name: turn(system) for system in systems}


def run(
    suite: str,
    chapters: Sequence[Chapter],
    systems: Sequence[System],
    parent: Path,
    progress: Progress,
    limit_s: float = float("inf"),
) -> Results:
    """Measure all `chapters`. A turn that fails is noted with the place of its logs, and the others go on. An interrupt (Ctrl-C), or a
    disk that is full, ends the run, and is noted; what was measured before is in the results.

    Args:
        suite: the name, for the report.
        chapters: in their order.
        systems: all that have a turn in them. The turns of those that are not installed are left out, and noted.
        parent: an existing directory, on the disk that is to be measured.
        progress: is told what happens.
        limit_s: after so long no turn begins. Those that are left out are noted.

    Raises:
        BenchmarkFailed: a system does not tell its version. Nothing was measured.
    """
    began = time.monotonic()
    missing = {system.name: why for system in systems if (why := system.missing()) is not None}
    facts = [
        SystemFacts(system.name, system.version(), system.settings) for system in systems if system.name not in missing
    ]
    results = Results(
        suite=suite, began=datetime.now(UTC).isoformat(timespec="seconds"), machine=describe(parent), systems=facts
    )
    results.skipped += [f"{name}: {why}" for name, why in missing.items()]
    try:
        for chapter in chapters:
            results.fsync_ms.append(fsync_ms(parent))
            for round_, (name, measure) in product(range(1, chapter.rounds + 1), chapter.turns.items()):
                progress.turn(chapter.title, name, f"round {round_} of {chapter.rounds}")
                notebook = Notebook(results, chapter.title, name, progress.say)
                if name in missing:
                    continue
                if time.monotonic() - began > limit_s:
                    notebook.skip(f"no time was left for round {round_} of {chapter.title}")
                else:
                    _take_turn(measure, notebook, parent, results, f"{chapter.title}, {name}")
    except KeyboardInterrupt:
        results.failed.append("interrupted")
    except BenchmarkFailed as error:  # no turn ends so: the disk can take none
        results.failed.append(str(error))
    results.seconds = time.monotonic() - began
    return results


def _take_turn(measure: Measure, notebook: Notebook, parent: Path, results: Results, what: str) -> None:
    directory = parent / f"turn-{time.monotonic_ns()}"
    directory.mkdir()
    try:
        measure(directory, notebook)
    except NotMeasured as reason:
        notebook.skip(str(reason))
    except KeyboardInterrupt:
        shutil.rmtree(directory)
        raise
    except Exception as error:  # whatever it is, half an hour of other turns is not lost for it
        why = str(error) if isinstance(error, BenchmarkFailed | OSError) else repr(error)
        results.failed.append(f"{what}: {' '.join(why.split())}; the logs are in {directory}")
        return
    shutil.rmtree(directory)
