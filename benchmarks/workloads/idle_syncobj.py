"""The CPU time of an idle `SyncObj` cluster with journals, on raftkv and on PySyncObj during the same seconds."""

import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from raftkv.net.loopback import HOST, Ports
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder

TITLE: Final = "Idle SyncObj"
OURS: Final = "CPU of three nodes"
THEIRS: Final = "CPU of three PySyncObj nodes"

_PROGRAM: Final = """
import importlib, logging, sys, time
logging.disable(logging.WARNING)
module, journal, own, *others = sys.argv[1:]
engine = importlib.import_module(module)
node = engine.SyncObj(own, others, engine.SyncObjConf(journalFile=journal))
node.addOnTickCallback(node._isLeader)  # as Patroni does
end = time.monotonic() + 60
while not node.isReady():
    if time.monotonic() > end:
        sys.exit("the cluster did not form")
    time.sleep(0.1)
time.sleep(2)
print(0, flush=True)
for seconds in map(float, sys.stdin):
    began = time.process_time()
    time.sleep(seconds)
    print((time.process_time() - began) / seconds, flush=True)
"""


def measure(directory: Path, recorder: Recorder, *, seconds: float) -> None:
    """Record the CPU use of each cluster over `seconds`."""
    directory.mkdir(parents=True, exist_ok=True)
    with ExitStack() as stack:
        ours = _start_cluster("raftkv.objects.syncobj", directory, stack)
        theirs = _start_cluster("pysyncobj", directory, stack)
        for node in ours + theirs:
            print(seconds, file=node.stdin, flush=True)
        for label, nodes in (OURS, ours), (THEIRS, theirs):
            recorder.figure(label, 100 * sum(map(_next_figure, nodes)), "% of a core")


def _start_cluster(module: str, directory: Path, stack: ExitStack) -> list[subprocess.Popen[str]]:
    """Return three ready nodes, which end with `stack`."""
    addresses = {f"{HOST}:{port}" for port in Ports.free(3).peer}
    nodes = []
    for number, own in enumerate(addresses):
        journal = str(directory / f"{module}{number}")
        command = [sys.executable, "-c", _PROGRAM, module, journal, own, *addresses - {own}]
        node = stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
        stack.callback(node.kill)
        nodes.append(node)
    for node in nodes:
        _next_figure(node)
    return nodes


def _next_figure(node: subprocess.Popen[str]) -> float:
    if node.stdout is None or not (line := node.stdout.readline()):
        raise BenchmarkFailed(f"a SyncObj program exited with {node.wait()}")
    return float(line)
