"""Local reads of an embedded dict, in bursts that alternate with those of PySyncObj or of another version."""

import json
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from raftkv.net.loopback import HOST, Ports
from raftkv_bench.paired import alternate
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import dict_program
from raftkv_bench.workloads.dict_program import DOCUMENT, VALUE
from raftkv_bench.workloads.shared_dict import ask

_Requests = Mapping[str, Sequence[object]]

TITLE: Final = "Local reads"
MEMORY_TITLE: Final = "Memory of a loop"
MEMORY: Final = "peak memory of items(), as a multiple of the data"
WITH_WRITES: Final = "repeated reads, one write per 1,000"
REPEATED: Final[_Requests] = {
    f"repeated reads, {count:,} keys": ("repeated", count, VALUE) for count in (1_000, 20_000)
}
_FIRST: Final[_Requests] = {"first reads, 20,000 keys": ("first", 20_000)}
_READS: Final[_Requests] = {
    **_FIRST,
    **REPEATED,
    WITH_WRITES: ("repeated", 1_000, VALUE, True),
    "repeated reads of documents, 5,000 keys": ("repeated", 5_000, DOCUMENT),
}
_WRITES: Final[_Requests] = {"writes": ("writes",), "load": ("load", 20_000)}


def beside_pysyncobj(directory: Path, recorder: Recorder, *, pairs: int) -> None:
    """Measure first and repeated reads of both systems."""
    with _program(directory, Raftkv.name) as ours, _program(directory, "PySyncObj") as theirs:
        _measure(_READS, {Raftkv.name: ours, "PySyncObj": theirs}, recorder, pairs)


def two_versions(directory: Path, recorder: Recorder, *, versions: Sequence[type[Raftkv]], pairs: int) -> None:
    """Measure the reads of each version, what its cache costs writes, and a loop over 250,000 items for each pair."""
    with ExitStack() as stack:
        programs = {one.name: stack.enter_context(_program(directory, one.name, one)) for one in versions}
        _measure({**_READS, **_WRITES}, programs, recorder, pairs)
        for program in programs.values():
            _ask(program, ("open_dicts", 1_000))
        crowded = {f"{label}, 1,000 dicts open": request for label, request in {**_WRITES, **_FIRST}.items()}
        _measure(crowded, programs, recorder, pairs)
        count = 250_000 * pairs
        _measure({f"loop over {count:,} strings": ("loop", count)}, programs, recorder, 2)


def memory(directory: Path, recorder: Recorder, *, megabytes: int) -> None:
    """Measure the peak memory of a loop over that much data, on Linux."""
    if sys.platform == "linux":
        with _program(directory, Raftkv.name) as program:
            recorder.figure("data", megabytes, "MB")
            recorder.figure(MEMORY, _ask(program, ("peak_memory", 1_000 * megabytes)), "")


def _measure(
    requests: _Requests, programs: Mapping[str, subprocess.Popen[str]], recorder: Recorder, pairs: int
) -> None:
    def burst(label: str, program: subprocess.Popen[str], recorder: Recorder) -> None:
        recorder.figure(label, _ask(program, requests[label]), "/s")

    for label in requests:
        alternate(partial(burst, label), programs, recorder, pairs)


def _ask(program: subprocess.Popen[str], request: Sequence[object]) -> float:
    return float(ask(program, json.dumps(request)))


@contextmanager
def _program(directory: Path, system: str, version: type[Raftkv] = Raftkv) -> Iterator[subprocess.Popen[str]]:
    servers, peer = version(directory / system), f"{HOST}:{Ports.free(1).peer[0]}"
    command = [servers.python, "-P", dict_program.__file__, system, peer, str(directory / system)]
    pipe, environment = subprocess.PIPE, servers.environment()
    with (
        (directory / f"{system}.log").open("ab") as log,
        subprocess.Popen(command, env=environment, stdin=pipe, stdout=pipe, stderr=log, text=True) as process,
    ):
        try:
            _ask(process, ("first", 1))  # waits for its start
            yield process
        finally:
            process.kill()
