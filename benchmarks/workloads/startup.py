"""What a program pays before its first write: the CPU time of new processes, which other load distorts least."""

import json
import statistics
import subprocess
import sys
from pathlib import Path
from typing import Final

from raftkv.net.loopback import HOST, Ports
from raftkv_bench.loads.closed_loop import TOOL_SECONDS
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder

TITLE: Final = "Start of a program"
IMPORT: Final = "import ReplicatedDict: CPU time"
IMPORT_PYSYNCOBJ: Final = "import PySyncObj's ReplDict: CPU time"
SERVER_MODULES: Final = "server modules that a client loads"
FIRST_WRITE: Final = "start to first write: CPU time"

_IMPORT: Final = """
import sys, time
began = time.process_time()
{}
took = time.process_time() - began
server = tuple(f"raftkv.{{name}}" for name in "server node raft storage kv.commands".split())
print([took, sum(name.startswith(server) for name in sys.modules)])
"""
_FIRST_WRITE: Final = """
import sys, time, raftkv
with raftkv.Node(sys.argv[1], client=sys.argv[2], peer=sys.argv[3]) as node:
    raftkv.ReplicatedDict(node, "bench")["key"] = 1
    print([time.process_time()])
"""


def measure(directory: Path, recorder: Recorder, *, runs: int) -> None:
    """Record the medians of `runs` imports of each library's dict, and of as many starts of a new one-node cluster."""
    ours, theirs, starts = [], [], []
    for number in range(runs):
        took_s, server_modules = _run(_IMPORT.format("from raftkv import ReplicatedDict"))
        ours.append(took_s)
        theirs.append(_run(_IMPORT.format("from pysyncobj.batteries import ReplDict"))[0])
        ports = Ports.free(1)
        addresses = f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"
        starts += _run(_FIRST_WRITE, str(directory / str(number)), *addresses)
    for label, times_s in (IMPORT, ours), (IMPORT_PYSYNCOBJ, theirs), (FIRST_WRITE, starts):
        recorder.figure(label, statistics.median(times_s) * 1e3, "ms")
    recorder.figure(SERVER_MODULES, server_modules, "modules")


def _run(program: str, *arguments: str) -> list[float]:
    command = [sys.executable, "-c", program, *arguments]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TOOL_SECONDS, check=False)
    if done.returncode:
        raise BenchmarkFailed(f"a program did not start: {done.stderr.strip()[-500:]}")
    figures: list[float] = json.loads(done.stdout)
    return figures
