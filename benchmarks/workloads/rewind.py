"""How long flushed keys take to come back, relative to loading them; the memory for that, and its effect on a client."""

import subprocess
import sys
import time
from pathlib import Path
from typing import Final

from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.resp import Connection, fill, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.servers import HOST, process_usage
from raftkv_bench.workloads.idle import usages

TITLE: Final = "Undoing a FLUSHALL"
RATIO: Final = "rewind time relative to loading"
MEMORY: Final = "peak memory of the command"
NODE_MEMORY: Final = "peak growth of a node's memory"

_VALUE_BYTES: Final = 100
_PAUSE_S: Final = 0.02
_TIMEOUT_S: Final = 1800


def measure(directory: Path, recorder: Recorder, *, keys: int) -> None:
    """Load `keys` strings, flush them, and time `raftkv rewind --undo` while another client writes."""
    with Raftkv(directory) as servers:
        leader = servers.wait_for_leader()
        recorder.set_status(f"loading {keys:,} keys")
        began = time.perf_counter()
        fill(leader.client_port, range(keys), _VALUE_BYTES)
        load_s = time.perf_counter() - began
        with Connection(leader.client_port) as client:
            sample = b"MGET", *map(key, range(0, keys, max(keys // 1000, 1)))
            expected, count = client.call(*sample), client.call(b"DBSIZE")
            client.call(b"FLUSHALL")
            recorder.set_status("rewinding")
            arguments = "--undo", str(client.call(b"RAFTKV.INDEX")), "--server", f"{HOST}:{leader.client_port}"
            rewind_s = _rewind(servers, client, arguments, recorder)
            if (back := client.call(b"DBSIZE") - 1) != count or client.call(*sample) != expected:
                raise BenchmarkFailed(f"{back:,} of {count:,} keys came back, or some have other values")
    recorder.figure("loading", load_s, "s")
    recorder.figure("rewind", rewind_s, "s")
    recorder.figure(RATIO, rewind_s / load_s, "times")


def _rewind(servers: Raftkv, client: Connection, arguments: tuple[str, ...], recorder: Recorder) -> float:
    """Run the command while `client` counts. Record the memory and the client's latency, and return the seconds."""
    before, latencies_s, peak, growth = usages(servers), list[float](), 0, 0
    command, began = [sys.executable, "-m", "raftkv_cli", "rewind", "--yes", *arguments], time.perf_counter()
    with subprocess.Popen(
        command, env=servers.environment(), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
    ) as process:
        try:
            while process.poll() is None and (sent := time.perf_counter()) < began + _TIMEOUT_S:
                if client.call(b"INCR", b"counter") != len(latencies_s) + 1:
                    raise BenchmarkFailed("the rewind changed a key that was written later")
                latencies_s.append(time.perf_counter() - sent)
                peak = max(peak, usage.resident_bytes if (usage := process_usage(process.pid)) else 0)
                nodes = zip(before, usages(servers), strict=True)
                growth = max(growth, *(now.resident_bytes - then.resident_bytes for then, now in nodes))
                time.sleep(_PAUSE_S)
        finally:
            process.kill()
        seconds, (_, errors) = time.perf_counter() - began, process.communicate()
    if process.returncode:
        raise BenchmarkFailed(f"the rewind failed: {errors.decode(errors='replace')}")
    latencies_s.sort()
    recorder.figure(MEMORY, peak / 1e6, "MB")
    recorder.figure(NODE_MEMORY, growth / 1e6, "MB")
    recorder.figure("another client's writes: median", 1000 * latencies_s[len(latencies_s) // 2], "ms")
    recorder.figure("another client's writes: longest", 1000 * latencies_s[-1], "ms")
    return seconds
