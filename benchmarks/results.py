"""What a run of the suite came to, as it is written to JSON, and the notebook in which workloads note it."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from pathlib import Path

import msgspec
from msgspec import Struct

from raftkv_bench.polling import BenchmarkFailed

FORMAT = 1
SATURATED_CORES = 0.9
"""A load generator of one thread that uses more than this has hardly more to give."""
HIGHER_IS_BETTER = {"/s", "MB/s"}
"""Units of which more is better; of all others less is."""


class Figure(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One thing that was measured of one system. `values`: one a round. `at`: for how many of `at_unit` (clients, bytes, keys), where
    the same was measured for several. `client_cores`: the processors that the load generator used, one a round, where there was one."""

    chapter: str
    name: str
    system: str
    unit: str
    values: list[float]
    at: float | None = None
    at_unit: str = ""
    client_cores: list[float] = []

    @property
    def key(self) -> tuple[str, str, str, float | None]:
        """What other systems, or other runs, have under the same key can be compared."""
        return self.chapter, self.name, self.unit, self.at

    @property
    def label(self) -> str:
        """The name, and for how many."""
        if self.at is None:
            return self.name
        return f"{self.name}, {self.at:,.0f} {self.at_unit if self.at != 1 else self.at_unit.removesuffix('s')}"

    @property
    def median(self) -> float:
        """The median of the rounds."""
        return statistics.median(self.values)

    @property
    def spread(self) -> float:
        """How far the rounds were from the median at most, as a part of it."""
        return max(abs(value - self.median) for value in self.values) / self.median if self.median else 0.0

    @property
    def limited_by_client(self) -> bool:
        """Whether the load generator may have been the limit, and not the system."""
        return bool(self.client_cores) and statistics.median(self.client_cores) > SATURATED_CORES


class Distribution(Struct, frozen=True):
    """Latencies of one system: a histogram a round, see `raftkv_bench.histogram`."""

    chapter: str
    name: str
    system: str
    histograms: list[str]


class Curve(Struct, frozen=True):
    """Something of one system over time: for each of `x`, a value in `unit`."""

    chapter: str
    name: str
    system: str
    x_unit: str
    unit: str
    x: list[float]
    y: list[float]


class Machine(Struct, frozen=True):
    """Where it was measured. `python_built_with`: PGO, LTO, both or neither; None where that is not known, as in older results."""

    system: str
    processor: str
    cores: int
    memory_gb: float
    python: str
    directory: str
    python_built_with: list[str] | None = None


class SystemFacts(Struct, frozen=True):
    """What was measured. `settings`: what it ran with."""

    name: str
    version: str
    settings: str


class Results(Struct, kw_only=True):
    """A whole run. `fsync_ms`: what it took to get 4 KiB onto the disk, once before each part of the run. `skipped` says why."""

    format: int = FORMAT
    suite: str
    began: str
    machine: Machine
    systems: list[SystemFacts]
    seconds: float = 0.0
    fsync_ms: list[float] = []
    figures: list[Figure] = []
    distributions: list[Distribution] = []
    curves: list[Curve] = []
    skipped: list[str] = []
    failed: list[str] = []


def read(path: Path) -> Results:
    """The results in the file `path`.

    Raises:
        BenchmarkFailed: it holds none that this version can read.
    """
    try:
        found = msgspec.json.decode(path.read_bytes(), type=Results)
    except msgspec.MsgspecError as error:
        raise BenchmarkFailed(f"{path} holds no results of raftkv bench: {error}") from error
    if found.format != FORMAT:
        raise BenchmarkFailed(f"{path} has format {found.format}, and this version reads {FORMAT}: measure again")
    return found


def write(results: Results, path: Path) -> None:
    """Write `results` as indented JSON."""
    path.write_bytes(msgspec.json.format(msgspec.json.encode(results), indent=1) + b"\n")


class Notebook:
    """Where the workloads of one system in one chapter note what they measure; each round adds to what the ones before it noted.

    Args:
        results: of the whole run.
        chapter: the title.
        system: whose turn it is.
        say: shows people what happens now.
    """

    def __init__(self, results: Results, chapter: str, system: str, say: Callable[[str], None]) -> None:
        self._results = results
        self._chapter = chapter
        self._system = system
        self.say = say

    def figure(
        self,
        name: str,
        value: float,
        unit: str,
        at: float | None = None,
        at_unit: str = "",
        client_cores: float | None = None,
    ) -> None:
        """Note a figure; see `Figure`."""
        new = Figure(
            chapter=self._chapter,
            name=name,
            system=self._system,
            unit=unit,
            values=[],
            at=at,
            at_unit=at_unit,
            client_cores=[],
        )
        same = (one for one in self._results.figures if one.key == new.key and one.system == new.system)
        if (figure := next(same, None)) is None:
            self._results.figures.append(figure := new)
        figure.values.append(value)
        if client_cores is not None:
            figure.client_cores.append(client_cores)

    def latencies(self, name: str, histogram: str) -> None:
        """Note a histogram."""
        found = (
            one
            for one in self._results.distributions
            if (one.chapter, one.name, one.system) == (self._chapter, name, self._system)
        )
        if (distribution := next(found, None)) is None:
            self._results.distributions.append(distribution := Distribution(self._chapter, name, self._system, []))
        distribution.histograms.append(histogram)

    def point(self, name: str, x_unit: str, unit: str, x: float, y: float) -> None:
        """Note the next point of a curve."""
        found = (
            one
            for one in self._results.curves
            if (one.chapter, one.name, one.system) == (self._chapter, name, self._system)
        )
        if (curve := next(found, None)) is None:
            self._results.curves.append(curve := Curve(self._chapter, name, self._system, x_unit, unit, [], []))
        curve.x.append(x)
        curve.y.append(y)

    def skip(self, why: str) -> None:
        """Note that something of this system was not measured, once."""
        line = f"{self._system}: {why}"
        if line not in self._results.skipped:
            self._results.skipped.append(line)
