"""Transactions are serializable, and conflict only over what they have read."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from operator import methodcaller as call
from random import Random

import pytest

import raftkv
from raftkv import ReplicatedCounter, ReplicatedDict, ReplicatedList, ReplicatedQueue, ReplicatedSet, WatchFailed, aio
from raftkv.client.operation import run_blocking
from raftkv.objects.transactions import commit
from raftkv.objects.transactions.binding import Binding
from raftkv.objects.transactions.snapshot import Snapshot
from raftkv.testing import Cluster
from tests.objects.conftest import node_at
from tests.objects.transactions.conftest import elsewhere
from tests.waiting import DEADLINE_SECONDS, wait_until

FILL = {
    ReplicatedDict: call("update", a=1, b=23, long="x" * 2000),
    ReplicatedSet: call("add", "a"),
    ReplicatedList: call("extend", [1, 2, 3]),
    ReplicatedCounter: call("set", 1 << 62),
}


@pytest.mark.parametrize(
    ("kind", "inside", "outside", "conflicts"),
    [
        (ReplicatedDict, call("get", "a"), call("set", "a", 2), True),
        (ReplicatedDict, call("get", "new"), call("set", "new", None), True),
        (ReplicatedDict, call("get_many", ["a", "b"]), call("update", a=12, b=3), True),
        (ReplicatedDict, call("copy"), call("set", "a", 2), True),
        (ReplicatedDict, call("ttl", "a"), call("expire", "a", 3600), True),
        (ReplicatedDict, len, call("set", "new", 2), True),
        (ReplicatedDict, call("pop", "a"), call("pop", "b"), False),
        (ReplicatedDict, call("set", "a", 3), call("set", "a", 2), False),
        (ReplicatedDict, repr, call("clear"), False),
        (ReplicatedSet, call("add", "b"), call("add", "b"), True),
        (ReplicatedSet, call("pop"), call("pop"), True),
        (ReplicatedSet, call("pop"), call("add", "b"), False),
        (ReplicatedList, call("popleft"), call("popleft"), True),
        (ReplicatedList, call("pop"), call("append", 4), True),
        (ReplicatedList, call("popleft"), call("append", 4), False),
        (ReplicatedList, call("keep_last", 2), call("append", 4), False),
        (ReplicatedCounter, call("add"), call("add"), True),
    ],
)
@pytest.mark.usefixtures("either_commit")
def test_only_what_was_read_conflicts(client, kind, inside, outside, conflicts):
    target, log, runs = kind(client, "target"), ReplicatedList(client, "log"), count()
    FILL[kind](target)

    def work(t):
        log.using(t).append(run := next(runs))
        if run == 0:
            inside(target.using(t))
            elsewhere(outside, target)

    client.transact(work)
    assert log == [int(conflicts)]


@pytest.mark.parametrize("initial", [{}, {"n": 1}])
@pytest.mark.parametrize(
    "increment", [lambda view: view.set("n", view.get("n", 0) + 1), call("modify", "n", lambda n: n + 1, 0)]
)
def test_a_transaction_on_one_item_loses_no_update(client, initial, increment):
    items = ReplicatedDict(client, "items")
    items.update(initial)

    def work(t):
        increment(items.using(t))
        elsewhere(items.set, "n", 10)

    client.transact(work)
    assert items == {"n": 11}


@pytest.mark.parametrize("earlier_reads", [0, 30])
def test_a_read_never_mixes_two_moments(client, earlier_reads):
    one, other, totals = ReplicatedDict(client, "one"), ReplicatedDict(client, "other"), []
    one["n"], other["n"] = 1, 0

    def add_up(t):
        first = one.using(t)["n"]
        for key in range(earlier_reads):
            other.using(t).get(key)
        elsewhere(one.set, "n", 0)
        elsewhere(other.set, "n", 1)
        totals.append(first + other.using(t)["n"])

    client.transact(add_up)
    assert totals == [1]


def test_a_rerun_reads_everything_at_once(client):
    """Otherwise a writer that is quicker than the reader would starve it."""
    items, runs = ReplicatedDict(client, "items"), count()

    def read(t):
        run, first = next(runs), items.using(t).get("a")
        elsewhere(items.update, a=run, b=run)
        return first, items.using(t)["b"]

    assert client.transact(read) == (0, 0)


def test_an_expiry_between_reads_is_noticed_although_the_revision_stays():
    answers = iter([[b"1"], [[5, 5], 2, b"1", None, 1, [5, 5]], [[None, None]]])

    async def send(_):
        return next(answers)

    snapshot = Snapshot([])
    run_blocking(snapshot.read([(b"HGET", b"one", b"expires first")], send))
    with pytest.raises(WatchFailed):
        run_blocking(snapshot.read([(b"HGET", b"other", b"expires later")], send))


@pytest.mark.parametrize("read", [call("__contains__", "a"), call("copy")])
def test_each_further_object_costs_the_same_number_of_reads(client, monkeypatch, read):
    sent, send = [], Binding._send
    monkeypatch.setattr(Binding, "_send", lambda *args: sent.append(len(args[2])) or send(*args))
    client.transact(lambda t: [read(ReplicatedSet(client, f"set {number}").using(t)) for number in range(60)])
    assert sent[20:] == [3] * 40


def test_a_further_dict_is_checked_at_each_read_only_if_its_item_can_expire(client, monkeypatch):
    dicts = [ReplicatedDict(client, f"dict {number}") for number in range(30)]
    for items in dicts:
        items.set("a", 1, ttl=3600 if items is dicts[20] else None)
    dicts[21].set("b", 1, ttl=3600)
    sent, send = [], Binding._send
    monkeypatch.setattr(Binding, "_send", lambda *args: sent.append(args[2]) or send(*args))

    def work(t):
        assert [items.using(t)["a"] for items in dicts] == [1] * 30
        assert (dicts[21].using(t)["b"], len(dicts[22].using(t)), dicts[0].using(t).get("b")) == (1, 1, None)

    client.transact(work)
    checked = {args[1].decode() for args in sent[-1] if args[0] == b"HLEN"}
    assert [items.name for items in dicts[20:] if items.name in checked] == ["dict 20", "dict 21", "dict 22"]


@pytest.mark.parametrize("changed", [0, 19, 25])
def test_a_large_snapshot_notices_a_change_of_any_of_its_objects(client, changed):
    dicts = [ReplicatedDict(client, f"dict {number}") for number in range(27)]
    with client.transaction() as t:
        for items in dicts[:-1]:
            items.using(t).get("a")
        elsewhere(dicts[changed].set, "other", 1)
        assert dicts[-1].using(t).get("a") is None
    with pytest.raises(WatchFailed), client.transaction() as t:  # noqa: PT012
        for items in dicts[:-1]:
            items.using(t).get("a")
        elsewhere(dicts[changed].set, "a", 1)
        dicts[-1].using(t).get("a")


@pytest.mark.parametrize(("length", "revision"), [(0, 7), (1, 8)])
def test_a_large_snapshot_reads_again_if_a_new_object_changes_during_its_read(length, revision):
    long = b"x" * 10_000
    answers = [[long], [[5], 1, long, 1, [5]], [[7], 1, b"old", length, 1, [5, revision]]]
    answers.append([[5, 9], 1, 1, long, b"new", 1, 1, [5, 9]])

    async def send(_):
        return answers.pop(0)

    snapshot, first = Snapshot([]), (b"HGET", b"first", b"a")
    run_blocking(snapshot.read([first], send))
    run_blocking(snapshot._refresh([], send))
    assert run_blocking(snapshot.read([(b"HGET", b"second", b"a")], send)) == [b"new"]


def test_a_conflict_inside_a_task_group_reruns_the_function(node, client):
    async def main():
        items, todo = aio.ReplicatedDict(node, "items"), aio.ReplicatedQueue(node.url, "todo")

        async def work(t):
            await todo.using(t).put(await items.using(t).get("a"))
            await elsewhere(asyncio.create_task, items.set("a", 1))
            async with asyncio.TaskGroup() as group:
                for _ in range(3):
                    group.create_task(items.using(t).modify("n", lambda n: n + 1, 0))
                group.create_task(items.using(t).set("b", 2))

        await node.async_client.transact(work, timeout=DEADLINE_SECONDS)

    asyncio.run(main())
    assert ReplicatedDict(client, "items") == {"a": 1, "b": 2, "n": 3}
    assert ReplicatedQueue(client, "todo").copy() == [1]


class Bank:
    """Six accounts in two dicts. Each transfer records in a ledger what it has read."""

    def __init__(self, client):
        self.client = client.within(DEADLINE_SECONDS)
        self.dicts = [ReplicatedDict(self.client, name) for name in ("even", "odd")]
        self.ledger = ReplicatedList(self.client, "ledger")
        self.acknowledged, self.uncertain, self.observed = set(), set(), []

    def transfer(self, name, source, target, amount, before_commit=lambda: None):
        def work(t):
            read = []
            for account, change in ((source, -amount), (target, amount)):
                view = self.dicts[account % 2].using(t)
                read.append(view.get(account, 0))
                view[account] = read[-1] + change
            self.ledger.using(t).append([name, source, target, amount, read])
            before_commit()

        try:
            self.client.transact(work)
            self.acknowledged.add(name)
        except raftkv.Uncertain:
            self.uncertain.add(name)

    def observe(self):
        def work(t):
            balances = [self.dicts[account % 2].using(t).get(account, 0) for account in range(6)]
            self.observed.append((len(self.ledger.using(t)), balances))

        self.client.transact(work)

    def check(self):
        """Running the transfers one by one, in the ledger's order, explains every read."""
        self.observe()
        states, names = [[0] * 6], []
        for name, source, target, amount, read in self.ledger:
            balances = states[-1].copy()
            assert read == [balances[source], balances[target]], "not serializable"
            balances[source] -= amount
            balances[target] += amount
            states.append(balances)
            names.append(name)
        assert all(states[length] == balances for length, balances in self.observed)
        assert len(set(names)) == len(names)
        assert set(names) - self.uncertain == self.acknowledged


@pytest.mark.long
def test_overlapping_transfers_are_serializable(monkeypatch):
    for send in commit._send_expecting, commit._send_script:
        monkeypatch.setattr(commit, "_send_expecting", send)
        with node_at(None) as node:
            overlap_two_transfers(Bank(node.client))


def overlap_two_transfers(bank):
    bank.transfer("outer", 0, 1, 5, lambda: bank.acknowledged or elsewhere(bank.transfer, "inner", 1, 2, 7))
    bank.check()


@pytest.mark.long
def test_replacing_one_item_depends_on_the_other_reads_too():
    with Cluster(1) as cluster:
        on_call = ReplicatedDict(cluster.client, "on call")
        on_call.update(alice=True, bob=True)

        def leave(t):
            view = on_call.using(t)
            if view["alice"] and view["bob"]:
                view["alice"] = False
                elsewhere(on_call.set, "bob", False)

        cluster.client.transact(leave, timeout=DEADLINE_SECONDS)
        assert on_call == {"alice": True, "bob": False}, "write skew"


@pytest.mark.long
def test_transfers_are_serializable_through_leader_kills():
    stop = threading.Event()

    def work(seed):
        rng = Random(seed)
        while not stop.is_set():
            bank.transfer(rng.random(), *rng.sample(range(6), 2), rng.randint(1, 3))
            bank.observe()

    def wait_for_transfers():
        goal = len(bank.acknowledged) + 20
        wait_until("more transfers", lambda: len(bank.acknowledged) > goal or None)

    with Cluster() as cluster, ThreadPoolExecutor(4) as pool:
        bank = Bank(cluster.client)
        workers = [pool.submit(work, seed) for seed in range(4)]
        try:
            for _ in range(2):
                wait_for_transfers()
                cluster.kill(leader := cluster.leader)
                wait_for_transfers()
                cluster.restart(leader)
        finally:
            stop.set()
        for worker in workers:
            worker.result()
        bank.check()


@pytest.mark.long
@pytest.mark.parametrize(("kind", "add"), [(ReplicatedDict, call("set", "c", 3)), (ReplicatedList, call("append", 3))])
def test_a_length_is_checked_although_the_write_reads_nothing(kind, add):
    with node_at(None) as node:
        client = node.client.within(DEADLINE_SECONDS)
        target = kind(client, "target")

        def add_if_empty():
            with client.transaction() as t:
                assert len(target.using(t)) == 0
                add(target.using(t))
                FILL[kind](target)

        with pytest.raises(WatchFailed):
            add_if_empty()
