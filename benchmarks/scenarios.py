"""Run scenarios. Each scenario has rounds, and each round has one trial per system.

The systems alternate (A B A B), so a machine that slows down during the run affects all of them alike. Only one system
runs at a time, and each trial starts with empty data directories.
"""

import shutil
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import product
from pathlib import Path
from typing import Protocol

from raftkv_bench.disk_space import shortage
from raftkv_bench.machine import describe, fsync_ms
from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.results import Recorder, Results, SystemFacts
from raftkv_bench.systems.servers import Servers

Measure = Callable[[Path, Recorder], None]
"""One trial. It stores its data in the given empty directory and writes its figures to the recorder."""


@dataclass(frozen=True)
class Scenario:
    """A measurement of several systems. `trials` maps each system's name to its trial.

    A scenario that is `on_request` runs only if it is selected by its title.
    """

    title: str
    trials: Mapping[str, Measure]
    rounds: int = 1
    on_request: bool = False


class System(Protocol):
    """A measured system: a `Servers` class, or any object with the same descriptive members."""

    name: str
    settings: str

    def missing(self) -> str | None:
        """Return why the system cannot be measured here and how to install it, or None if it can."""

    def version(self) -> str:
        """Return the installed version."""


class Progress(Protocol):
    """Displays the progress of a run."""

    def start_trial(self, title: str, system: str, round_: str) -> None:
        """Report the start of a trial."""

    def set_status(self, text: str) -> None:
        """Report what the current trial is doing."""


def on[Kind: Servers](workload: Callable[[Kind, Recorder], None], *systems: type[Kind]) -> dict[str, Measure]:
    """Return one trial per system. Each starts new servers and runs `workload` on them."""

    def trial(system: type[Kind]) -> Measure:
        def measure(directory: Path, recorder: Recorder) -> None:
            with system(directory) as servers:
                workload(servers, recorder)

        return measure

    return {system.name: trial(system) for system in systems}


def run(
    suite: str,
    scenarios: Sequence[Scenario],
    systems: Sequence[System],
    parent: Path,
    progress: Progress,
    limit_s: float = float("inf"),
) -> Results:
    """Run `scenarios` and return the results.

    A failed trial is recorded with the location of any logs, and the run continues. Ctrl-C or a full disk is recorded
    and ends the run; the results then hold everything measured so far.

    Args:
        suite: The suite's name, for the report.
        scenarios: The scenarios, in order.
        systems: All systems that have trials. Those that are not installed are recorded as skipped.
        parent: An existing directory on the disk to measure.
        progress: Receives progress updates.
        limit_s: Time after which the remaining trials are recorded as skipped.

    Raises:
        BenchmarkFailed: A system did not report its version. Nothing was measured.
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
        for scenario in scenarios:
            results.fsync_ms.append(fsync_ms(parent))
            for round_, (name, measure) in product(range(1, scenario.rounds + 1), scenario.trials.items()):
                progress.start_trial(scenario.title, name, f"round {round_} of {scenario.rounds}")
                recorder = Recorder(results, scenario.title, name, progress.set_status)
                if name in missing:
                    continue
                if time.monotonic() - began > limit_s:
                    recorder.skip(f"time limit reached before round {round_} of {scenario.title}")
                else:
                    _run_trial(measure, recorder, parent, results, f"{scenario.title}, {name}")
    except KeyboardInterrupt:
        results.failed.append("interrupted")
    except BenchmarkFailed as error:  # the disk is full or unusable
        results.failed.append(str(error))
    results.seconds = time.monotonic() - began
    return results


def _run_trial(measure: Measure, recorder: Recorder, parent: Path, results: Results, what: str) -> None:
    directory = parent / f"trial-{time.monotonic_ns()}"
    directory.mkdir()
    try:
        measure(directory, recorder)
    except NotMeasured as reason:
        recorder.skip(str(reason))
    except KeyboardInterrupt:
        shutil.rmtree(directory)
        raise
    except Exception as error:  # no error in one trial may discard the results of the others
        why = str(error) if isinstance(error, BenchmarkFailed | OSError) else repr(error)
        failure = f"{what}: {' '.join(why.split())}"
        if not any(path.is_file() for path in directory.rglob("*")):
            results.failed.append(failure)
        elif (advice := shortage(parent)) is not None:
            shutil.rmtree(directory)
            raise BenchmarkFailed(f"{failure}; {advice}") from error
        else:
            results.failed.append(f"{failure}; the logs are in {directory}")
            return
    shutil.rmtree(directory)
