"""Transactions over replicated objects: their cost in units of one `modify`, and their rate beside diskcache's."""

import random
import time
from collections.abc import Callable
from itertools import count
from pathlib import Path
from typing import Final

import raftkv
from raftkv.client import Client, Transaction
from raftkv.net.loopback import HOST
from raftkv_bench.polling import BenchmarkFailed
from raftkv_bench.results import Recorder
from raftkv_bench.systems.servers import Servers
from raftkv_bench.workloads.shared_dict import per_second

COSTS: Final = "Transactions: costs"
RATES: Final = "Transactions: transfers"
ONE_ITEM: Final = "transaction on one item"
TRANSFER: Final = "transfer with a ledger"
SIZES: Final = (1_000, 10_000)
"""The items of each dict."""

_THREADS: Final = 8
_RATE: Final = f"transfers, {_THREADS} threads"
_CONTENDERS: Final = 16
_CONTENDED: Final = f"orders on one counter, {_CONTENDERS} threads"
_CALLS_PER_SAMPLE: Final = 20
_TIMEOUT_S: Final = 30.0


class _Bank:
    """Two dicts of `size` accounts each, and a ledger."""

    def __init__(self, client: Client[bytes], size: int) -> None:
        self._client, self._size = client, size
        self.checking = raftkv.ReplicatedDict(client, f"checking:{size}", int)
        self.savings = raftkv.ReplicatedDict(client, f"savings:{size}", int)
        self.ledger = raftkv.ReplicatedList(client, f"ledger:{size}")
        for accounts in (self.checking, self.savings):
            accounts.load(dict.fromkeys(range(size), 0))

    def modify(self) -> None:
        self.checking.modify(random.randrange(self._size), lambda balance: balance + 1)

    def deposit(self) -> None:
        def work(t: Transaction[bytes]) -> None:
            self.checking.using(t)[account] += 1

        account = random.randrange(self._size)
        self._client.transact(work)

    def transfer(self) -> None:
        def work(t: Transaction[bytes]) -> None:
            self.checking.using(t)[source] -= 1
            self.savings.using(t)[target] += 1
            self.ledger.using(t).append([source, target, 1])

        source, target = random.randrange(self._size), random.randrange(self._size)
        self._client.transact(work)


def costs(servers: Servers, recorder: Recorder, *, samples: int) -> None:
    """Measure the log entries, and the CPU time of the client, the leader and its Lua process, without contention."""
    leader = servers.wait_for_leader()
    with raftkv.connect(f"raftkv://{HOST}:{leader.client_port}", timeout=_TIMEOUT_S) as client:

        def sample(call: Callable[[], None]) -> tuple[float, int]:
            index = _next_index(client)
            cpu_s = -servers.cpu_with_children_s().get(leader.name, 0) - time.thread_time()
            for _ in range(_CALLS_PER_SAMPLE):
                call()
            cpu_s += time.thread_time() + servers.cpu_with_children_s().get(leader.name, 0)
            return cpu_s, _next_index(client) - index - 1

        for size in SIZES:
            bank = _Bank(client, size)
            bank.transfer()  # warms up
            calls = {"modify": bank.modify, ONE_ITEM: bank.deposit, TRANSFER: bank.transfer}
            # They alternate, so that a change in the machine's speed affects them all.
            rounds = [{name: sample(call) for name, call in calls.items()} for _ in range(samples)]
            for name in (ONE_ITEM, TRANSFER):
                entries = min(one[name][1] for one in rounds)  # the cluster adds a few of its own
                recorder.figure(label(name, size, "log entries"), entries / _CALLS_PER_SAMPLE, "entries")
                if servers.cpu_with_children_s():
                    ratio = sum(one[name][0] for one in rounds) / sum(one["modify"][0] for one in rounds)
                    recorder.figure(label(name, size, "CPU time"), ratio, "x modify")


def label(name: str, size: int, what: str) -> str:
    """Return the label of a figure of `costs`."""
    return f"{name}, {size:,} items: {what}"


def _next_index(client: Client[bytes]) -> int:
    """Write one log entry, and return its index."""
    client.incr("marker")
    return int(client.execute("RAFTKV.REVISIONS", "marker")[0])


def transfers(servers: Servers, recorder: Recorder, *, seconds: float) -> None:
    """Measure transfers between random accounts, and orders that all compete for one counter."""
    with raftkv.connect(f"raftkv://{HOST}:{servers.wait_for_leader().client_port}", timeout=_TIMEOUT_S) as client:
        bank = _Bank(client, SIZES[0])
        bank.transfer()
        recorder.figure(_RATE, per_second([bank.transfer] * _THREADS, seconds), "/s")
        if not -sum(bank.checking.values()) == sum(bank.savings.values()) == len(bank.ledger):
            raise BenchmarkFailed("the balances do not match the ledger")
        _orders(client, recorder, seconds)


def _orders(client: Client[bytes], recorder: Recorder, seconds: float) -> None:
    numbers, orders = raftkv.ReplicatedCounter(client, "numbers"), raftkv.ReplicatedDict(client, "orders")
    runs = count()

    def order(t: Transaction[bytes]) -> None:
        next(runs)
        orders.using(t)[numbers.using(t).add()] = "new"

    recorder.figure(_CONTENDED, per_second([lambda: client.transact(order)] * _CONTENDERS, seconds), "/s")
    if len(orders) != numbers.get():
        raise BenchmarkFailed("the orders do not match their counter")
    recorder.figure(f"{_CONTENDED}: runs per commit", next(runs) / len(orders), "runs")


def diskcache_transfers(directory: Path, recorder: Recorder, *, seconds: float, fsync: bool = False) -> None:
    """Like `transfers`. A transaction of diskcache covers one file, so one `Index` holds the accounts and the ledger."""
    from diskcache import Index

    def transfer() -> None:
        source, target = random.randrange(SIZES[0]), random.randrange(SIZES[0])
        with index.transact():
            index[f"checking:{source}"] -= 1
            index[f"savings:{target}"] += 1
            index.push([source, target, 1])

    def order() -> None:
        with index.transact():
            number = index["numbers"] = index.get("numbers", 0) + 1
            index[f"order:{number}"] = "new"

    index = Index(str(directory), {f"{name}:{n}": 0 for name in ("checking", "savings") for n in range(SIZES[0])})
    with index.cache:
        if fsync:
            index.cache.reset("sqlite_synchronous", 2)  # FULL; each thread's connection reads it from the file
        recorder.figure(_RATE, per_second([transfer] * _THREADS, seconds), "/s")
        recorder.figure(_CONTENDED, per_second([order] * _CONTENDERS, seconds), "/s")
