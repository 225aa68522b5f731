"""`ReplicatedDict.modify` and `watch` on three nodes, and the reads and takeovers of a shared node."""

import logging
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Final

import raftkv
from raftkv.client import Client
from raftkv.net.loopback import HOST, Ports
from raftkv.objects import Change
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers

CHANGES: Final = "Dict changes"
SHARED: Final = "Shared node"
_WRITERS: Final = 4
_TIMEOUT_S: Final = 30.0

_MANY_KEYS: Final = [f"key:{number}" for number in range(100_000)]
_KEYS: Final = _MANY_KEYS[:1_000]
_WRITE_PAUSE_S: Final = 0.01
READS: Final = {
    "reads": (_KEYS[:1], ""),
    "reads of 1,000 keys": (_KEYS, ""),
    "reads of 1,000 keys while another dict is written": (_KEYS, "other"),
    "reads of 1,000 keys while they are written": (_KEYS, "bench"),
    "first reads of 100,000 keys": (_MANY_KEYS, ""),
    "reads of 100,000 keys": (_MANY_KEYS, ""),
}
"""For each label, the keys that are read in turn, and the dict that a client writes up to 100 times a second."""


def changes(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure `set` and `modify` through clients of the leader, and how long a watch takes to report a write."""
    url = f"raftkv://{HOST}:{servers.wait_for_leader().client_port}"
    with ExitStack() as stack:
        dicts = [raftkv.ReplicatedDict(stack.enter_context(raftkv.connect(url)), "bench") for _ in range(_WRITERS)]
        first = dicts[0]
        recorder.figure("set", per_second([partial(first.set, "n", 0)], seconds), "/s")
        recorder.figure("modify", per_second([partial(first.modify, "n", _increment)], seconds), "/s")
        own_keys = [partial(each.modify, f"n{number}", _increment, 0) for number, each in enumerate(dicts)]
        recorder.figure(f"modify, {_WRITERS} clients on their own keys", per_second(own_keys, seconds), "/s")
        one_key = [partial(each.modify, "n", _increment) for each in dicts]
        recorder.figure(f"modify, {_WRITERS} clients on one key", per_second(one_key, seconds), "/s")

        delays: list[float] = []
        seen = threading.Semaphore(0)

        def note(change: Change[float]) -> None:
            delays.append(time.perf_counter() - (change.value or 0))
            seen.release()

        def write_and_wait() -> None:
            first["sent"] = time.perf_counter()
            if not seen.acquire(timeout=_TIMEOUT_S):
                raise BenchmarkFailed("the watch did not report a write")

        with dicts[1].on_change(note):
            per_second([write_and_wait], seconds)
        recorder.figure("from the start of a write to on_change: p50", statistics.median(delays) * 1e3, "ms")
        recorder.figure("set on a tracked dict", per_second([partial(first.set, "n", 0)], seconds), "/s")


def shared_node(directory: Path, recorder: Recorder, *, seconds: float) -> None:
    """Compare the reads of an attached process with those of the host and of a client, and then kill the host."""
    ports = Ports.free(1)
    client_address, peer = f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"
    command = [sys.executable, "-m", __name__, str(directory), client_address, peer, str(seconds / 2)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as host:
        ask(host, None)
        with raftkv.Node(directory, client=client_address, peer=peer, shared=True) as node:
            attached = raftkv.ReplicatedDict(node, "bench").within(_TIMEOUT_S)
            attached.update(dict.fromkeys(_KEYS, "x" * 100))
            with raftkv.connect(f"raftkv://{client_address}", timeout=_TIMEOUT_S) as client:
                for label, (keys, written) in READS.items():
                    if len(attached) < len(keys):
                        attached.load(dict.fromkeys(keys, "x" * 100))
                    with _writing(client, written):
                        recorder.figure(f"{label}, host", float(ask(host, label)), "/s")
                        recorder.figure(f"{label}, attached", _reads_per_second(attached, keys, seconds / 2), "/s")
                remote = raftkv.ReplicatedDict(client, "bench")
                recorder.figure("reads, client", _reads_per_second(remote, _KEYS[:1], seconds / 2), "/s")
            began = time.perf_counter()
            host.kill()
            host.wait()
            attached["key"] = "after the takeover"
            recorder.figure("first write after the host is killed", (time.perf_counter() - began) * 1e3, "ms")


def _host(directory: str, client: str, peer: str, seconds: str) -> None:
    """Run the shared node, and measure the `READS` that standard input names."""
    logging.getLogger("raftkv").setLevel(logging.ERROR)  # the reads starve the node
    with raftkv.Node(directory, client=client, peer=peer, shared=True) as node:
        print(flush=True)
        for line in sys.stdin:
            keys, _ = READS[line.strip()]
            print(_reads_per_second(raftkv.ReplicatedDict(node, "bench"), keys, float(seconds)), flush=True)


def ask(host: subprocess.Popen[str], label: str | None) -> str:
    """Send `label`, if any, to the process of a node, and return its next line."""
    if label is not None:
        print(label, file=host.stdin, flush=True)
    if host.stdout is None or not (answer := host.stdout.readline()):
        raise BenchmarkFailed("the process of a node has exited")
    return answer


@contextmanager
def _writing(client: Client[bytes], name: str) -> Iterator[None]:
    """Keep writing to the dict `name`, if there is one, during the block."""
    done = threading.Event()

    def write() -> None:
        while name and not done.wait(_WRITE_PAUSE_S):
            raftkv.ReplicatedDict(client, name)[_KEYS[0]] = "x" * 100

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
        writer.result()


def _reads_per_second(read: Mapping[str, object], keys: Sequence[str], seconds: float) -> float:
    if keys is _MANY_KEYS:  # whole passes
        return len(keys) * per_second([lambda: [read[key] for key in keys]], 0)
    upcoming = cycle(keys)
    return per_second([lambda: read[next(upcoming)]], seconds)


def _increment(number: int) -> int:
    return number + 1


def per_second(calls: Sequence[Callable[[], object]], seconds: float) -> float:
    """Repeat each of `calls` in a thread of its own for `seconds`, and return their total rate."""

    def repeat(call: Callable[[], object]) -> int:
        count = 0
        while not count or time.perf_counter() < began + seconds:
            call()
            count += 1
        return count

    began = time.perf_counter()
    with ThreadPoolExecutor(len(calls)) as pool:
        return sum(pool.map(repeat, calls)) / (time.perf_counter() - began)


if __name__ == "__main__":
    _host(*sys.argv[1:])
