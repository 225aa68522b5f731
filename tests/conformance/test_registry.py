"""Random operations get the same replies, revisions and watch events from a real etcd and from a real cluster.

Requests and watches go to random nodes. Keys come from a small alphabet, so that ranges overlap and most requests find
something. Each lease has the same id on both sides.

The intended differences are of spelling, and `etcd.Gateway` translates them: no upper bound is an empty end instead of
a zero byte, a range may start at the empty key, a watch names the last revision seen instead of the first one wanted,
and revoking an unknown lease replies 0 instead of an error. Expiry is not compared, because it depends on time.

One difference is of behaviour. Both sides refuse a branch that puts a key and deletes a range around it, but etcd 3.4
overlooks this if the range has no upper bound. raftkv refuses that too, so such branches are not generated.
"""

import random
import shutil
from collections import Counter
from contextlib import ExitStack, closing

import pytest

from tests.conformance.etcd import OPERANDS, RELATIONS, EtcdError, Gateway, SingleEtcd
from tests.conformance.wire import connect_tcp
from tests.e2e.cluster import Cluster
from tests.scale import scaled

pytestmark = [pytest.mark.long, pytest.mark.skipif(shutil.which("etcd") is None, reason="etcd is not installed")]

STEPS = 150
TTL_S = 3_600
PARTS = (b"a", b"a/", b"b", b"\xff", b"\x01", b"a\0")
VALUES = (b"", b"1", b"10", b"2", b"\xff\0\r\n")
ERRORS = {
    "lease not found": b"NOLEASE",
    "duplicate key": b"may change each key only once",
    "key is not provided": b"key is empty",
}
"""Part of each error of etcd, and part of the corresponding error of raftkv."""


@pytest.fixture(scope="module")
def servers(tmp_path_factory):
    """etcd's port and the addresses of the nodes, for all sequences."""
    with SingleEtcd(tmp_path_factory.mktemp("etcd")) as etcd, Cluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.wait_for_leader()
        yield etcd.nodes[0].client_port, [cluster.address(name) for name in cluster.names]


def encoded(*words):
    return [word if isinstance(word, bytes) else str(word).encode() for word in words]


def decoded(reply):
    assert not reply.is_error, reply.raw
    if reply.kind == b"*":
        return [decoded(item) for item in reply.items]
    return int(reply.data) if reply.kind == b":" else reply.data


class Sequence:
    """Sends each operation to both sides and compares the replies."""

    def __init__(self, stack, servers, seed):
        self.stack = stack
        self.port, self.addresses = servers
        self.rng = random.Random(seed)
        self.etcd = stack.enter_context(closing(Gateway(self.port)))
        self.nodes = [stack.enter_context(connect_tcp(address)) for address in self.addresses]
        self.leases = []
        self.watches = []
        self.outcomes = Counter()
        self.first = self.revision = self._empty_both()

    def _empty_both(self):
        """Bring both sides to the same revision without keys, even after a sequence that failed."""
        while True:
            theirs = self.etcd.delete(b"", b"")[0]
            ours = decoded(self.ask("RAFTKV.REGISTRY.DELETE", b"", "PREFIX"))[0]
            if theirs == ours:
                return ours
            for _ in range(ours - theirs):
                self.etcd.put(b"a", b"", 0)
            for _ in range(theirs - ours):
                self.ask("RAFTKV.REGISTRY.PUT", b"a", b"")
            self.etcd.put(b"a", b"", 0)
            self.ask("RAFTKV.REGISTRY.PUT", b"a", b"")

    def ask(self, *words):
        return self.rng.choice(self.nodes).ask(encoded(*words))[0]

    def compare(self, words, method, *arguments):
        """Return the reply on which both sides agree, or None if both refuse for the same reason."""
        ours = self.ask(*words)
        try:
            theirs = method(*arguments)
        except EtcdError as error:
            refusal = str(error)
        else:
            assert (words, ours.raw if ours.is_error else decoded(ours)) == (words, theirs)
            self.outcomes["accepted"] += 1
            return theirs
        [expected] = [part for cause, part in ERRORS.items() if cause in refusal]
        assert ours.is_error, (words, refusal, ours.raw)
        assert expected in ours.data, (words, refusal)
        self.outcomes["refused"] += 1
        return None

    def key(self):
        return b"".join(self.rng.choices(PARTS, k=self.rng.choice((1, 1, 2, 2, 3))))

    def lease(self):
        """No lease, or a recent one, which may have been revoked."""
        return self.rng.choice([0, 0, *self.leases[-3:]])

    def span(self):
        """A range as (start, end), and the words that name it."""
        start, kind = self.key(), self.rng.random()
        if kind < 0.35:
            return (start, start + b"\0"), [start]
        if kind < 0.7:
            start = start[: self.rng.choice((0, 1, 1, 2, 2, 3))]
            stem = start.rstrip(b"\xff")
            return (start, stem and stem[:-1] + bytes([stem[-1] + 1])), [start, "PREFIX"]
        end = self.key() if kind < 0.93 else b""  # it may be before the start
        return (start, end), [start, "END", end]

    def put(self, key=None, lease=None):
        key = key or (self.key() if self.rng.random() < 0.98 else b"")
        value, lease = self.rng.choice(VALUES), self.lease() if lease is None else lease
        words = ["RAFTKV.REGISTRY.PUT", key, value, *(["LEASE", lease] if lease else [])]
        self.revision = self.compare(words, self.etcd.put, key, value, lease) or self.revision

    def delete(self):
        bounds, words = self.span()
        self.compare(["RAFTKV.REGISTRY.DELETE", *words], self.etcd.delete, *bounds)

    def range(self):
        (bounds, words), limit = self.span(), self.rng.choice((0, 0, 1, 2, 5))
        self.compare(
            ["RAFTKV.REGISTRY.RANGE", *words, *(["LIMIT", limit] if limit else [])], self.etcd.range, *bounds, limit
        )

    def grant(self):
        self.leases.append(decoded(self.ask("RAFTKV.LEASE.GRANT", TTL_S * 1000)))
        self.etcd.grant(self.leases[-1], TTL_S)

    def revoke(self):
        if lease := self.lease():
            self.compare(["RAFTKV.LEASE.REVOKE", lease], self.etcd.revoke, lease)

    def _condition(self):
        """A comparison, mostly of an existing key, with an operand that is often equal to the key's."""
        entries = self.etcd.range(b"", b"", 0)[2]
        exists = entries and self.rng.random() < 0.7
        key, value, *numbers = self.rng.choice(entries) if exists else (self.key(), b"", 0, 0, 0, 0)
        target = self.rng.choice(["VALUE", *OPERANDS])
        if target == "VALUE":
            operand = self.rng.choice((value, self.rng.choice(VALUES)))
        else:
            actual = numbers[("CREATE", "MOD", "VERSION", "LEASE").index(target)]
            operand = max(0, actual + self.rng.choice((-1, 0, 0, 1)))
        return key, target, self.rng.choice(list(RELATIONS)), operand

    def _branch(self):
        names = self.rng.choices(("PUT", "DELETE", "RANGE"), (3, 2, 2), k=self.rng.randrange(5))
        steps = [
            (name, self.key(), self.rng.choice(VALUES), self.lease()) if name == "PUT" else (name, *self.span()[0])
            for name in names
        ]
        return [step for step in steps if not (step[0] == "DELETE" and not step[2] and "PUT" in names)]

    def transaction(self):
        conditions = [self._condition() for _ in range(self.rng.choice((0, 1, 1, 1, 2)))]
        parts = conditions, self._branch(), self._branch()
        steps = [(label, *step) for label, part in zip(("IF", "THEN", "ELSE"), parts, strict=True) for step in part]
        self.compare(["RAFTKV.REGISTRY.TXN", *(word for step in steps for word in step)], self.etcd.transaction, *parts)

    def watch(self):
        """Start a watch on both sides, from the present or from the past."""
        (start, end), words = self.span()
        if end and end <= start:
            return
        since = self.rng.choice((self.revision, self.rng.randint(self.first, self.revision)))
        theirs = self.stack.enter_context(closing(Gateway(self.port)))
        theirs.watch(start, end, since)
        ours = self.stack.enter_context(connect_tcp(self.rng.choice(self.addresses)))
        ours.send([encoded("RAFTKV.REGISTRY.WATCH", since, 0, *words)])
        self.watches.append((start, words, theirs, ours))

    def compare_watches(self):
        """End each watch with a put into its range, and compare the events up to that put."""
        for start, words, theirs, ours in self.watches:
            self.put(start or b"a", lease=0)
            cursor, events = decoded(ours.receive())
            while cursor < self.revision:
                cursor, more = decoded(ours.ask(encoded("RAFTKV.REGISTRY.WATCH", cursor, 0, *words))[0])
                events += more
            assert (words, events) == (words, theirs.events_until(self.revision))
            self.outcomes["events"] += len(events)


def test_only_etcd_accepts_a_put_inside_an_unbounded_delete(servers):
    """The one difference in behaviour."""
    with ExitStack() as stack:
        run = Sequence(stack, servers, 0)
        assert run.etcd.transaction([], [("DELETE", b"a", b""), ("PUT", b"b", b"", 0)], [])[1] == 1
        ours = run.ask("RAFTKV.REGISTRY.TXN", "THEN", "DELETE", b"a", b"", "THEN", "PUT", b"b", b"", 0)
        assert ERRORS["duplicate key"] in ours.data


@pytest.mark.parametrize("seed", range(scaled(30)))
def test_the_registry_behaves_as_etcd(servers, seed):
    """Replies, errors, revisions, watch events and the final keys agree."""
    with ExitStack() as stack:
        run = Sequence(stack, servers, seed)
        weights = {run.put: 35, run.transaction: 25, run.range: 15, run.delete: 7, run.grant: 5, run.revoke: 7}
        weights[run.watch] = 6
        for operation in run.rng.choices(list(weights), list(weights.values()), k=STEPS):
            operation()
        run.compare_watches()
        run.compare(["RAFTKV.REGISTRY.RANGE", b"", "PREFIX"], run.etcd.range, b"", b"", 0)
        assert run.outcomes["accepted"] > run.outcomes["refused"]
        assert run.outcomes["events"] >= len(run.watches)
