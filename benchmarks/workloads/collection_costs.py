"""How the cost of commands grows with the size of a sorted set or a string, and with a store's history.

Each figure is a ratio of CPU times within one run. The commands run on a state machine and its RocksDB store in this
process, so no constant cost of the network or the log dilutes the ratios. Only `repeated_reads` lets the machine keep
replies, which would hide the other costs.
"""

import random
import statistics
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.storage.state.rocksdb import RocksStore
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder

RANKS: Final = "Ranks in large sorted sets"
CHURN: Final = "Collections after churn"
STRINGS: Final = "Small operations on long strings"
REPEATED: Final = "Repeated reads of a collection"

_LIVE: Final = 500
"""The elements that a churned collection holds."""
_UPDATES_PER_ENTRY: Final = 50
_SAMPLES: Final = 300
_LOADED_PER_ENTRY: Final = 10_000
_DELETED_ELEMENTS: Final = 100
"""The size of each deleted collection: enough for a range deletion."""

RANK_READS: Final[dict[str, Callable[[int], str]]] = {
    "ZRANK": lambda rank: f"ZRANK scores m{rank}",
    "ZREVRANK": lambda rank: f"ZREVRANK scores m{rank}",
    "ZRANGE by rank": lambda rank: f"ZRANGE scores {rank} {rank + 9}",
    "ZCOUNT": lambda rank: f"ZCOUNT scores {rank // 2} {rank}",
    "LIMIT offset": lambda rank: f"ZRANGEBYSCORE scores -inf +inf LIMIT {rank} 10",
}
"""Reads at a given rank of a set in which the member m<n> has the score n."""

CHURN_READS: Final = {
    "top 4 of a sorted set": "ZREVRANGE top 0 3",
    "whole sorted set": "ZRANGE top 0 -1",
    "whole hash": "HGETALL hash",
    "hash of counters": "HGETALL counters",
    "whole set": "SMEMBERS set",
    "head of a list": "LRANGE list 0 9",
    "head of a stream": "XRANGE stream - + COUNT 10",
}
DELETION: Final = "deleting a collection"

STRING_READS: Final = {
    "GETBIT": "GETBIT string {bit}",
    "GETRANGE": "GETRANGE string {start} {end}",
    "BITCOUNT of a range": "BITCOUNT string {start} {end}",
    "BITPOS": "BITPOS string 1 {start}",
    "STRLEN": "STRLEN string",
}
STRING_WRITES: Final = {
    "SETBIT": "SETBIT string {bit} 1",
    "SETRANGE": "SETRANGE string {start} text",
    "BITFIELD": "BITFIELD string INCRBY u8 {bit} 1",
    "APPEND": "APPEND string text",
    "EXPIRE": "EXPIRE string {end}",
    "RENAME": "RAFTKV.EXEC 0 3 RENAME string other 3 RENAME other string",
}
KEY_LISTINGS: Final = {"SCAN": "SCAN 0 COUNT 1000", "KEYS": "KEYS page7*", "DBSIZE": "DBSIZE"}

REPEATED_READS: Final = {
    "unchanged hash": "HGETALL hash",
    "unchanged sorted set": "ZREVRANGE top 0 99 WITHSCORES",
    "unchanged stream": "XREVRANGE stream + - COUNT 100",
}
CHANGED: Final = "sorted set that changes before each read"
POLL: Final = "poll whose bound moves"


class _Machine:
    """Applies requests to a state machine as a node would."""

    def __init__(self, store: RocksStore, keeps_replies: bool) -> None:
        self._machine = KvMachine(store)
        if not keeps_replies:
            self._machine.repeated = None
        self._next = 1
        self.flush = store.flush

    def write(self, *requests: str) -> None:
        """Apply `requests` as one entry."""
        commands = encode_commands([parse_request(request.encode().split()) for request in requests])
        session_batch = SessionBatch(0, bytes(16), self._next, self._next - 1, len(requests), commands)
        self._next += len(requests)
        payload = encode_batch(Batch(FORMAT_VERSION, MACHINE_VERSION, 1, [session_batch]))
        for reply in self._machine.apply(self._machine.applied_index + 1, 1, payload).session_batches[0].replies:
            _check(reply)

    def read(self, request: str) -> None:
        """Execute a read."""
        _check(self._machine.read(parse_request(request.encode().split())))


def _check(reply: Reply) -> None:
    if isinstance(reply, Failure):
        raise BenchmarkFailed(f"a command failed: {reply}")


@contextmanager
def _machine(path: Path, *, keeps_replies: bool = False) -> Iterator[_Machine]:
    path.parent.mkdir(parents=True, exist_ok=True)
    store = RocksStore(path)
    try:
        yield _Machine(store, keeps_replies)
    finally:
        store.close()


def _seconds(run: Callable[[str], None], requests: Iterable[str]) -> float:
    """Return the CPU time of this thread for `requests`."""
    began = time.thread_time()
    for request in requests:
        run(request)
    return time.thread_time() - began


def _ratio(
    run: Callable[[str], None], requests: Sequence[str], base: Callable[[str], None], base_requests: Sequence[str]
) -> float:
    """Compare two sequences of requests. They take turns, so that a change in the machine's speed affects both."""
    parts = [slice(start, start + 10) for start in range(0, len(requests), 10)]
    pairs = [(_seconds(run, requests[part]), _seconds(base, base_requests[part])) for part in parts]
    return statistics.fmean(own for own, _ in pairs) / statistics.fmean(other for _, other in pairs)


def ranks(directory: Path, recorder: Recorder, *, small: int, large: int) -> None:
    """Compare commands at random ranks in the middle half of a set of `large` members and of one of `small` members."""
    rng = random.Random(0)
    with _machine(directory / "small") as few, _machine(directory / "large") as many:
        for machine, size in ((few, small), (many, large)):
            recorder.set_status(f"adding {size:,} members")
            for start in range(0, size, _LOADED_PER_ENTRY):
                numbers = range(start, min(start + _LOADED_PER_ENTRY, size))
                machine.write("ZADD scores " + " ".join(f"{number} m{number}" for number in numbers))

        def requests(request: Callable[[int], str], size: int) -> list[str]:
            return [request(rng.randrange(size // 4, size * 3 // 4)) for _ in range(_SAMPLES)]

        unit = f"x {small:,} members"
        for name, request in RANK_READS.items():
            ratio = _ratio(many.read, requests(request, large), few.read, requests(request, small))
            recorder.figure(name, ratio, unit, large, "members")
        removal = "ZREMRANGEBYRANK scores {0} {0}".format
        ratio = _ratio(many.write, requests(removal, large), few.write, requests(removal, small))
        recorder.figure("ZREMRANGEBYRANK", ratio, unit, large, "members")


def strings(directory: Path, recorder: Recorder, *, length: int, pages: int) -> None:
    """Compare small operations on a string of `length` bytes and on one 100 times as long. Then compare listing `pages`
    keys with values of 1 KB and of 100 KB. Each comparison begins with all values in files."""
    rng = random.Random(0)

    def requests(form: str, size: int) -> list[str]:
        starts = [rng.randrange(size - 100) for _ in range(_SAMPLES)]
        return [form.format(start=start, end=start + 99, bit=8 * start) for start in starts]

    with _machine(directory / "short") as short, _machine(directory / "long") as long:
        for machine, factor in ((short, 1), (long, 100)):
            machine.write(f"SET string {rng.randbytes(factor * length // 2).hex()}")
            for number in range(pages):
                machine.write(f"SET page{number} {rng.randbytes(factor * 500).hex()}")
                if number % 100 == 0:  # otherwise the store may refuse writes
                    machine.flush()
        for name, form in (STRING_READS | STRING_WRITES | KEY_LISTINGS).items():
            short.flush()
            long.flush()
            run, base = (long.write, short.write) if name in STRING_WRITES else (long.read, short.read)
            ratio = _ratio(run, requests(form, 100 * length), base, requests(form, length))
            recorder.figure(name, ratio, "x 1% of the length")


def churn(directory: Path, recorder: Recorder, *, updates: int, deletions: int) -> None:
    """Compare reads after `updates` changes to each collection with reads in a fresh store, and likewise deletions."""
    with _machine(directory / "fresh") as fresh, _machine(directory / "used") as used:
        _update(fresh, _LIVE)
        recorder.set_status(f"{updates:,} updates of each collection")
        _update(used, updates)
        for name, request in CHURN_READS.items():
            recorder.figure(name, _ratio(used.read, [request] * _SAMPLES, fresh.read, [request] * _SAMPLES), "x fresh")
    recorder.set_status(f"deleting {deletions:,} collections")
    first = statistics.median(_deletion_seconds(directory / f"first{number}", 30) for number in range(5))
    recorder.figure(DELETION, _deletion_seconds(directory / "all", deletions) / first, "x fresh")


def repeated_reads(directory: Path, recorder: Recorder) -> None:
    """Compare a machine that keeps replies with one that does not, also where keeping them cannot help.

    The state machine takes about half of a pipelined read, so a tenth more here is 5% more for the node.
    """
    with _machine(directory / "kept", keeps_replies=True) as kept, _machine(directory / "fresh") as fresh:
        for machine in (kept, fresh):
            _update(machine, _LIVE)
        unit = "x without the cache"
        for name, request in REPEATED_READS.items():
            recorder.figure(name, _ratio(kept.read, [request] * _SAMPLES, fresh.read, [request] * _SAMPLES), unit)
        spent = {kept: 0.0, fresh: 0.0}
        for number in range(_SAMPLES):
            for machine in (kept, fresh) if number % 2 else (fresh, kept):
                machine.write("ZINCRBY top 1 e0")
                spent[machine] += _seconds(machine.read, ["ZREVRANGE top 0 99 WITHSCORES"])
        recorder.figure(CHANGED, spent[kept] / spent[fresh], unit)
        polls = [f"ZRANGEBYSCORE top -inf {5_000 + now} LIMIT 0 10" for now in range(10 * _SAMPLES)]
        recorder.figure(POLL, _ratio(kept.read, polls, fresh.read, polls), unit)


def _update(machine: _Machine, updates: int) -> None:
    """Add `updates` elements to a collection of each type, and keep `_LIVE` of them."""
    rng = random.Random(0)
    for start in range(0, updates, _UPDATES_PER_ENTRY):
        new = range(start, start + _UPDATES_PER_ENTRY)
        old = " ".join(f"e{number - _LIVE}" for number in new)
        machine.write(
            "ZADD top " + " ".join(f"{rng.randrange(5_000)} e{number % 5_000}" for number in new),
            f"ZREMRANGEBYRANK top {_LIVE} -1",
            "HSET hash " + " ".join(f"e{number} value" for number in new),
            f"HDEL hash {old}",
            "HSET counters " + " ".join(f"e{number % _UPDATES_PER_ENTRY} {number}" for number in new),
            "SADD set " + " ".join(f"e{number}" for number in new),
            f"SREM set {old}",
            *([f"LPOP list {_UPDATES_PER_ENTRY}"] if start >= _LIVE else []),
            "LPUSH list " + " ".join(f"e{number}" for number in new),
            *(f"XADD stream MAXLEN {_LIVE} * field {number}" for number in new),
        )


def _deletion_seconds(path: Path, count: int) -> float:
    """Return the mean CPU time of deleting each of `count` sets in its own entry, including background threads."""
    members = " ".join(f"e{number}" for number in range(_DELETED_ELEMENTS))
    with _machine(path) as machine:
        for number in range(count):
            machine.write(f"SADD set{number} {members}")
        began = time.process_time()
        for number in range(count):
            machine.write(f"DEL set{number}")
        return (time.process_time() - began) / count
