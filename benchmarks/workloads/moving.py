"""Moving a Redis in: the writers' pause and the source's load with `--follow`, and the CPU time of the plain imports.

The source takes 1,000 writes a second, to strings, a queue or a stream. Its peak
memory and the bytes read come from its `INFO`, and include the replies to that writer.
"""

import random
import re
import resource
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from raftkv_bench.polling import BenchmarkFailed, NotMeasured
from raftkv_bench.resp import BATCH, Connection, call, fill, key
from raftkv_bench.results import Recorder
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.redis import Redis
from raftkv_bench.systems.servers import HOST
from raftkv_bench.workloads.idle import usages

TITLE: Final = "Moving a Redis in"
PAUSE_RATIO: Final = "pause with many keys, relative to few"
LIVE_RATIO: Final = "CPU time of a live import, relative to an RDB file"

_VALUE_BYTES: Final = 16
_FIELDS: Final = 10
_WRITES_PER_S: Final = 1000
_BUSY_KEYS: Final = [b"busy:%d" % number for number in range(1000)]
_STEADY_LINES: Final = 2
_TIMEOUT_S: Final = 3600
_JOB_BYTES: Final = 1000

_Request = tuple[bytes, ...]


class _Load(NamedTuple):
    """What the source holds, what its writer sends, and which reads must agree after the cutover."""

    unit: str
    element: Callable[[int], _Request]
    write: Callable[[int], _Request]
    checks: Callable[[int], list[_Request]]


def _push(number: int) -> _Request:
    return b"RPUSH", b"jobs", random.randbytes(_JOB_BYTES)


def _append(number: int) -> _Request:
    return b"XADD", b"events", b"*", b"body", random.randbytes(_VALUE_BYTES)


_STRINGS: Final = _Load(
    "keys",
    lambda number: (b"SET", key(number), random.randbytes(_VALUE_BYTES)),
    lambda number: (b"INCR", random.choice(_BUSY_KEYS)),
    lambda count: [(b"DBSIZE",), (b"MGET", *_BUSY_KEYS, *map(key, range(0, count, max(count // 1000, 1))))],
)
_QUEUE: Final = _Load(
    "queued jobs",
    _push,
    lambda number: (b"LPOP", b"jobs") if number % 2 else _push(number),
    lambda count: [(b"LRANGE", b"jobs", b"%d" % at, b"%d" % (at + BATCH - 1)) for at in range(0, count + 1, BATCH)],
)
_STREAM: Final = _Load(
    "stream entries",
    _append,
    _append,
    lambda count: [(b"XLEN", b"events"), (b"XREVRANGE", b"events", b"+", b"-", b"COUNT", b"1000")],
)


def measure(directory: Path, recorder: Recorder, *, few: int, many: int) -> None:
    """Move strings, a queue and a stream beside a writer. Then import `many` strings, and a tenth as many hashes."""
    if reason := Redis.missing():
        raise NotMeasured(reason)
    few_s = _pause_s(directory / "few", recorder, _STRINGS, few)
    many_s = _pause_s(directory / "many", recorder, _STRINGS, many)
    recorder.figure(PAUSE_RATIO, many_s / few_s, "times")
    _pause_s(directory / "queue", recorder, _QUEUE, few)
    for count in (few, many):
        _pause_s(directory / f"stream-{count}", recorder, _STREAM, count)
    recorder.set_status("plain imports")
    with _source(directory / "redis", many) as redis:
        port, dump = redis.nodes[0].client_port, str(redis.nodes[0].directory / "dump.rdb")
        call(port, b"SAVE")
        file_us = _import_us(directory / "file", dump, many)
        live_us = _import_us(directory / "live", f"redis://{HOST}:{port}", many)
        _save_hashes(port, many // _FIELDS)
        hash_us = _import_us(directory / "hashes", dump, many // _FIELDS)
    recorder.figure("CPU time per string, from an RDB file", file_us, "us")
    recorder.figure("CPU time per string, live", live_us, "us")
    recorder.figure(f"CPU time per hash of {_FIELDS} fields, from an RDB file", hash_us, "us")
    recorder.figure(LIVE_RATIO, live_us / file_us, "times")


@contextmanager
def _source(directory: Path, keys: int) -> Iterator[Redis]:
    with Redis(directory) as redis:
        port = redis.wait_for_leader().client_port
        call(port, b"CONFIG", b"SET", b"appendonly", b"no")
        call(port, b"FLUSHALL")
        fill(port, range(keys), _VALUE_BYTES)
        yield redis


def _save_hashes(port: int, count: int) -> None:
    fields = [word for number in range(_FIELDS) for word in (b"field%d" % number, random.randbytes(_VALUE_BYTES))]
    with Connection(port) as source:
        source.call(b"FLUSHALL")
        for start in range(0, count, BATCH):
            source.pipeline([(b"HSET", key(number), *fields) for number in range(start, min(start + BATCH, count))])
        source.call(b"SAVE")


def _empty_leader(servers: Raftkv) -> int:
    """Delete the key that probed the cluster, and return the leader's port."""
    port = servers.wait_for_leader().client_port
    call(port, b"FLUSHALL")
    return port


def _import_command(port: int, *arguments: str) -> list[str]:
    return [sys.executable, "-m", "raftkv_cli", "import", "redis", *arguments, "--server", f"{HOST}:{port}"]


def _import_us(directory: Path, source: str, keys: int) -> float:
    """Return the CPU time per key of the importer and all nodes."""
    with Raftkv(directory) as servers:
        port = _empty_leader(servers)
        before_s = _cpu_s(servers)
        command, environment = _import_command(port, source), servers.environment()
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=_TIMEOUT_S, check=False)
        used_s = _cpu_s(servers) - before_s
        if done.returncode or call(port, b"DBSIZE") != keys:
            raise BenchmarkFailed(f"the import did not copy {keys:,} keys: {done.stderr}")
    return 1e6 * used_s / keys


def _cpu_s(servers: Raftkv) -> float:
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    return ended.ru_utime + ended.ru_stime + sum(usage.cpu_s for usage in usages(servers))


def _pause_s(directory: Path, recorder: Recorder, load: _Load, count: int) -> float:
    """Return the time from the last write to the importer's exit."""
    moved = f"{count:,} {load.unit}"
    recorder.set_status(f"following {moved}")
    log = directory / "importer.log"
    with _source(directory / "redis", 0) as redis, Raftkv(directory / "raftkv") as servers, log.open("w") as output:
        source_port, port = redis.nodes[0].client_port, _empty_leader(servers)
        with Connection(source_port) as source:
            for start in range(0, count, 100):  # larger batches would set the peak of the source's memory
                source.pipeline([load.element(number) for number in range(start, min(start + 100, count))])
        fill_bytes = _info(source_port, b"total_net_output_bytes")
        command = _import_command(port, f"redis://{HOST}:{source_port}", "--follow")
        began_s = time.perf_counter()
        with subprocess.Popen(
            command, env=servers.environment(), stdin=subprocess.DEVNULL, stdout=output, stderr=output
        ) as importer:
            try:
                write_bytes = _write_until_in_step(source_port, load, importer, log)
                stopped_s = time.perf_counter()
                importer.send_signal(signal.SIGUSR1)
                importer.wait(_TIMEOUT_S)
            finally:
                importer.kill()
        pause_s = time.perf_counter() - stopped_s
        read_bytes = _info(source_port, b"total_net_output_bytes") - fill_bytes
        extra_bytes = _info(source_port, b"used_memory_peak") - _info(source_port, b"used_memory")
        checks = load.checks(count)
        if importer.returncode or any(call(port, *check) != call(source_port, *check) for check in checks):
            raise BenchmarkFailed(f"the two sides are not equal: {log.read_text()[-1000:]}")
    recorder.figure(f"time until the cutover, {moved}", stopped_s - began_s, "s")
    recorder.figure(f"writers' pause, {moved}", pause_s, "s")
    recorder.figure(f"source's peak memory above its final use, {moved}", extra_bytes / 1e6, "MB")
    recorder.figure(f"read from the source, {moved}", read_bytes / 1e6, "MB")
    recorder.figure(f"read per write while in step, {moved}", write_bytes, "bytes")
    return pause_s


def _info(port: int, field: bytes) -> int:
    return int(re.findall(rb"(?m)^%b:(\d+)" % field, call(port, b"INFO"))[0])


def _write_until_in_step(port: int, load: _Load, importer: subprocess.Popen[bytes], log: Path) -> float:
    """Return the bytes that the source sent for each write, including its reply, once the importer was in step."""
    _write_until(port, load, importer, log, _STEADY_LINES)
    before = _info(port, b"total_net_output_bytes")
    writes = _write_until(port, load, importer, log, 2 * _STEADY_LINES)
    return (_info(port, b"total_net_output_bytes") - before) / max(writes, 1)


def _write_until(port: int, load: _Load, importer: subprocess.Popen[bytes], log: Path, lines: int) -> int:
    """Write until the importer has printed `lines` times that it is in step. Return the number of writes."""
    began_s, sent = time.perf_counter(), 0
    with Connection(port) as source:
        while log.read_text().count("in step") < lines:
            time.sleep(0.02)
            elapsed_s = time.perf_counter() - began_s
            if importer.poll() is not None or elapsed_s > _TIMEOUT_S:
                raise BenchmarkFailed(f"the importer did not catch up: {log.read_text()[-1000:]}")
            numbers = range(sent, int(elapsed_s * _WRITES_PER_S))
            sent += len(source.pipeline([load.write(number) for number in numbers]))
    return sent
