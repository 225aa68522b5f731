"""Work that grows with a request leaves the event loop, or is spread over its iterations. Calls are counted, not time."""

import sys

import pytest

from raftkv.kv.commands.table import decode_logged
from raftkv.kv.replies import OK
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.node.router.frontend import front_end
from raftkv.node.router.users.long_checks import MAX_INLINE_STEPS
from tests.server.lua.rig import words
from tests.server.lua.scripting_leader import leader, settle

COUNT = 2_000
KEYS = [b"k%d" % number for number in range(COUNT)]
MANY_PATTERNS = " ".join(f"~other{number}*" for number in range(30))


class Loop:
    """A leader whose background work is run apart, and the most Python calls that one pass of its loop has made."""

    def __init__(self, rules=None, **settings):
        self.harness = leader(**settings)
        if rules is not None:
            assert settle(self.harness, f"ACL SETUSER u on nopass +@all &* {rules}", "AUTH u any") == [OK, OK]
        self.harness.replies.clear()
        self.jobs = []
        self.harness.router.parse_in(lambda work, done: self.jobs.append((work, done)))
        self.harness.router.run_scripts_in(_NoInterpreter(), lambda work, done: None)
        self.most_calls = 0

    def on_loop(self, act, *arguments):
        calls = 0

        def count(frame, event, argument):
            nonlocal calls
            calls += event == "call"

        sys.setprofile(count)
        try:
            act(*arguments)
        finally:
            sys.setprofile(None)
        self.most_calls = max(self.most_calls, calls)

    def run(self, *requests, rounds=4):
        """Send `requests`, and go on without applying anything."""
        harness = self.harness
        self.on_loop(harness.ask, *requests)
        for _ in range(rounds):
            self.on_loop(harness.flush)
            self.on_loop(harness.confirm)
            while harness.replica.slow:
                command, done = harness.replica.slow.pop()
                self.on_loop(done, harness.replica.machine.view().read(command))
            while self.jobs:
                work, done = self.jobs.pop()
                self.on_loop(done, work())


class _NoInterpreter:
    excluded_ms = 0

    def monotonic_ms(self):
        return 0

    def reset_libraries(self, *_):
        pass


@pytest.fixture(autouse=True)
def short_requests_are_long(monkeypatch):
    monkeypatch.setattr(front_end, "MAX_INLINE_ARGUMENTS", COUNT // 2)


ZADD = [b"ZADD", b"k", *[b"1"] * COUNT]
TRANSACTION = words(["RAFTKV.EXEC", 0, *[3, "SET", "k", "v"] * COUNT])
SCRIPTS = words(["RAFTKV.EXEC", 0, *[4, "EVAL", "return 1", 1, "k"] * COUNT])


@pytest.mark.parametrize(
    "request_", [ZADD, [b"DEL", *KEYS], TRANSACTION, SCRIPTS], ids=["zadd", "del", "exec", "scripts"]
)
@pytest.mark.parametrize(("rules", "version"), [(None, 2), ("~k*", 3), ("~k*", MACHINE_VERSION), ("~*", 3)])
def test_a_long_write_is_parsed_and_checked_off_the_loop(request_, rules, version):
    """Also while the version is held, and for a user whose name goes into each script."""
    loop = Loop(rules, version=version)
    loop.run(request_)
    assert loop.harness.router.counts().in_flight == 1
    assert loop.most_calls < COUNT // 4


@pytest.mark.long
def test_watching_many_keys_takes_no_call_for_each():
    """All of them reach the log once, with the older revision where a key is watched twice."""
    calls = []
    for count in (2 * COUNT, 4 * COUNT):
        loop, keys = Loop(), [b"k%d" % number for number in range(count)]
        loop.run("WATCH k0")
        settle(loop.harness, "SET k0 changed", connection=2)
        loop.run([b"WATCH", *keys], "MULTI", "SET a 1", "EXEC")
        [transaction] = decode_logged(loop.harness.batches()[-1].session_batches[0].commands)
        assert transaction.watches == tuple((key, -1) for key in keys)
        calls.append(loop.most_calls)
    assert calls[1] - calls[0] < COUNT // 4


@pytest.mark.long
def test_a_short_request_is_checked_off_the_loop_for_a_user_with_many_patterns():
    """The denial is the usual one, and later requests keep their order."""
    loop = Loop(f"{MANY_PATTERNS} ~k*")
    loop.run([b"EXISTS", *KEYS[:900], b"forbidden"], [b"EXISTS", *KEYS[:900]], "PING", rounds=8)
    denied, found, pong = loop.harness.answers()
    assert (denied.code, found, pong.text) == ("NOPERM", 0, "PONG")
    assert loop.most_calls < 900 * 10


def test_a_check_is_repeated_if_the_user_changes_meanwhile():
    """The permissions that count are those at the time of dispatch."""
    loop = Loop("~k*")
    loop.harness.do([b"DEL", *KEYS])
    settle(loop.harness, "ACL SETUSER u resetkeys", connection=2)
    loop.run()
    assert loop.harness.answers()[0].code == "NOPERM"


@pytest.mark.long
def test_the_checks_of_a_pipeline_are_spread_over_iterations():
    """Each is short, and together they are not."""
    loop = Loop(f"{MANY_PATTERNS} ~k*")
    requests = [[b"DEL", *KEYS[:100]]] * 40
    loop.harness.ask(*requests)
    first = loop.harness.router.counts().queued
    assert 0 < first * 100 * 30 < 2 * MAX_INLINE_STEPS
    assert settle(loop.harness) == [0] * len(requests)


def test_a_negative_lease_is_an_ordinary_error_for_a_restricted_user():
    """The permission check looks up the lease's owner, which must work for any id."""
    harness = Loop("~k*").harness
    [reply] = settle(harness, "RAFTKV.LEASE.REVOKE -1")
    assert reply.code == "ERR"
    assert not harness.replica.machine.faults
