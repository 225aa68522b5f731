"""The product of features: every command at its limits, in every wrapper, with users, notifications and leases.

Whatever is sent, the answer is a result or a definite error, both nodes go on with equal states, and another client is
served. The limits on requests and entries are scaled down by a factor of about 500, in the same proportions.
"""

import itertools
import random
from typing import NamedTuple

import pytest

from raftkv.codec.peer_messages import ForwardWrites, ReadIndexRequest, WritesRefused
from raftkv.kv.commands.table import SPECS
from raftkv.kv.execute import INTERNAL_ERROR
from raftkv.kv.replies import OK, Failure, Pushes
from raftkv.kv.stored_scripts.script_cache import sha1_of
from tests.node.router.harness import RouterHarness
from tests.node.router.requests_at_limits import NAMES, at_limits, forms_of, size_of
from tests.server.lua.rig import words

MAX_BYTES, MAX_ARGUMENTS, MAX_LOGGED_BYTES = 68_000, 400, 160_000
BYSTANDER, SUBSCRIBER = 1, 2
USER = "u" * 256
ROUNDS = 300
"""A request that needs more round trips is being sent again and again."""

NOT_FINAL = {"CLUSTERDOWN", "DEFERRED", "GAP", "OVERLOADED", "UNCERTAIN"}
"""Nothing fails and nothing is overloaded here, so no reply may leave the outcome open or ask for a retry."""

CALL = b"""local reply
for i = 1, tonumber(ARGV[1]) do reply = redis.pcall(unpack(ARGV, 3)) end
return reply"""

DATA = (
    "SET string 1",
    "HSET hash 1 1 set 2",
    "RPUSH list 1 2 1",
    "SADD set 1 2",
    "ZADD zset 1 1 2 set",
    "XADD stream * 1 1",
    "XGROUP CREATE stream 1 0",
)


class Features(NamedTuple):
    at_follower: bool
    database: int
    user: bool
    notifications: bool
    leases: bool

    def __str__(self):
        return "-".join(name for name, value in self._asdict().items() if value) or "none"


FEATURES = [Features(*values) for values in itertools.product((True, False), (5, 0), *[(True, False)] * 3)]
ALL, NONE = FEATURES[0], FEATURES[-1]
random.Random(1).shuffle(FEATURES)  # so that an evenly spaced sample varies every feature


class Pair:
    """A leader and a follower with one log. Clients connect to `node`, which is one of the two."""

    def __init__(self, features):
        limits = {"max_entry_bytes": MAX_BYTES, "max_arguments": MAX_ARGUMENTS, "max_log_entry_bytes": MAX_LOGGED_BYTES}
        limits["batch_bytes"] = MAX_BYTES  # an entry of several session batches stays below the limit of one
        self.leader, self.follower = RouterHarness(session=101, **limits), RouterHarness(session=102, **limits)
        self.leader.replica.majority = self.follower.replica.majority = 1  # or they would close their subscribers
        self.leader.lead()
        self.follower.follow()
        self.features = features
        self.node = self.follower if features.at_follower else self.leader
        self.numbers = itertools.count(SUBSCRIBER + 1)
        self.served = 0
        self.ask(BYSTANDER, "DEL first-entry", [b"SCRIPT", b"LOAD", CALL])
        if features.user:
            rules = ["on", "nopass", "+@all", "-acl", "~*", "&*", "(+get ~other*)"]
            assert self.ask(BYSTANDER, words(["ACL", "SETUSER", USER, *rules])) == [OK]
        if features.notifications:
            assert self.ask(BYSTANDER, "CONFIG SET notify-keyspace-events KEAn") == [OK]
            self.node.router.open(SUBSCRIBER, "")
            self.node.do("PSUBSCRIBE __key*", connection=SUBSCRIBER)

    def connect(self):
        """Return a new connection, with data of every type in its database."""
        number = next(self.numbers)
        self.node.router.open(number, "")
        if self.features.user:
            assert self.ask(number, f"AUTH {USER} any") == [OK]
        self.ask(number, f"SELECT {self.features.database}", "FLUSHDB", *DATA)
        if self.features.leases:
            [lease] = self.ask(number, "RAFTKV.LEASE.GRANT 100")
            self.ask(number, f"RAFTKV.REGISTRY.PUT string 1 LEASE {lease}", "PEXPIRE set 20")
        return number

    def ask(self, connection, *requests):
        """Send `requests` and return their replies. A blocking command that finds nothing is unblocked."""
        node = self.node
        node.replies[connection] = []
        node.ask(*requests, connection=connection)
        for _ in range(ROUNDS + 2 * len(requests)):
            self.round_trip()
            if len(node.answers(connection)) >= len(requests):
                return node.replies.pop(connection)
            if node.router.counts().blocked and connection != BYSTANDER:
                node.do(f"CLIENT UNBLOCK {connection}", connection=BYSTANDER)
        raise AssertionError(f"{len(node.answers(connection))} of {len(requests)} requests were answered")

    def round_trip(self):
        """Deliver the peer messages, and commit and apply the log."""
        leader, follower = self.leader, self.follower
        self.node.flush()
        for _, message in follower.take_sent():
            if isinstance(message, ForwardWrites | ReadIndexRequest):
                leader.receive("n3", message)
        for payload in leader.replica.log[leader.replica.applied_index :]:
            assert len(payload) <= MAX_LOGGED_BYTES, "the WAL would stop the leader"
            for harness in (leader, follower):
                applied = harness.replica.machine.apply(harness.replica.applied_index + 1, 1, payload)
                assert not applied.faults
                assert not any(group.problem for group in applied.session_batches)
                harness.router.applied(
                    harness.replica.applied_index, applied.session_batches, harness.now_ms, applied.pushed
                )
                harness.router.published(applied.published)
        leader.confirm()
        for _, message in leader.take_sent():
            assert not isinstance(message, WritesRefused), "the follower would resend this forever"
            follower.receive("n2", message)
        while self.node.replica.slow:
            command, done = self.node.replica.slow.pop()
            done(self.node.replica.machine.view().read(command))
        self.node.flush()

    def check_health(self):
        """Let leases and keys expire, and check that the cluster serves another client."""
        for harness in (self.leader, self.follower):
            harness.pass_time(30)
        self.served += 1
        assert self.ask(BYSTANDER, f"SET bystander {self.served}", "GET bystander") == [OK, b"%d" % self.served]
        assert self.leader.replica.machine.digest == self.follower.replica.machine.digest
        assert not self.node.replica.machine.faults
        assert self.node.router.last_reply_error is None
        assert not any(close for number, _, _, close in self.node.deliveries if number <= SUBSCRIBER)
        self.node.deliveries.clear()


# The wrappers. Each returns the requests that send `request`, as often as fits if `full` is set.


def times(request, full):
    return (
        max(min((MAX_BYTES - 200) // (size_of(request) + 20), (MAX_ARGUMENTS - 10) // (len(request) + 1)), 1)
        if full
        else 1
    )


def members(request, full):
    return [b"%d" % len(request), *request] * times(request, full)


def plain(pair, connection, request, full):
    return [request]


def pipeline(pair, connection, request, full):
    return [words(["SET", "a", 1]), request, words(["GET", "a"]), *[request] * (3 if full else 0), words(["DEL", "a"])]


def multi(pair, connection, request, full):
    return [words(["WATCH", "string"]), [b"MULTI"], *[request] * times(request, full), [b"EXEC"]]


def single_request_transaction(pair, connection, request, full):
    return [[b"RAFTKV.EXEC", b"0", *members(request, full)]]


def script(pair, connection, request, full):
    """With `full`, the request is padded, and its calls would need up to twice an entry."""
    calls = min(MAX_LOGGED_BYTES // size_of(request), 150) if full else 1
    padding = b"p" * max(MAX_BYTES - size_of(request) - 100, 0) if full else b""
    return [[b"EVALSHA", sha1_of(CALL), b"0", b"%d" % calls, padding, *request]]


def scripts_in_a_transaction(pair, connection, request, full):
    return single_request_transaction(pair, connection, *script(pair, connection, request, False), full)


def task_writes(pair, connection, request, full):
    _, lease = pair.ask(connection, f"RAFTKV.TASK.ENQUEUE t{connection} q n{connection} x", "RAFTKV.LEASE.GRANT 1000")
    [[[task, fence, *_]]] = pair.ask(connection, f"RAFTKV.TASK.CLAIM {lease} 1 1 q n{connection}")
    return [[b"RAFTKV.TASK.COMPLETE", task, b"%d" % fence, b"result", *members(request, full)]]


def once(inner):
    def wrap(pair, connection, request, full):
        session = b"%032x" % connection
        assert pair.ask(connection, [b"RAFTKV.SESSION", session]) == [OK]
        [held] = inner(pair, connection, request, full)
        first = [b"RAFTKV.ONCE", session, b"1", b"0", *held]
        # A request that is too large as it stands is refused before its session is known.
        following = [[b"RAFTKV.ONCE", session, b"2", b"1", b"DEL", b"a"]] if size_of(first) <= MAX_BYTES else []
        return [first, first, *following]

    wrap.__name__ = f"once({inner.__name__})"
    return wrap


SINGLE = (plain, single_request_transaction, script, scripts_in_a_transaction, task_writes)
WRAPPERS = (pipeline, multi, *SINGLE, *map(once, SINGLE))


def errors_in(reply):
    if isinstance(reply, list):
        return [error for each in reply for error in errors_in(each)]
    return [reply] if isinstance(reply, Failure) else []


def check(pair, wrapper, request, full):
    """Send one wrapped request on a new connection, and return the replies."""
    connection = pair.connect()
    try:
        replies = pair.ask(connection, *wrapper(pair, connection, request, full))
        for error in errors_in(replies):
            assert error.code not in NOT_FINAL, error
            assert not error.message.startswith(INTERNAL_ERROR.message[:14]), error
            assert "cannot be read" not in error.message, error
            assert "cannot be logged" not in error.message, error
        pair.node.router.closed(connection)
        pair.check_health()
    except Exception as error:
        shown = [word if len(word) < 40 else word[:8] + b"...%d" % len(word) for word in request[:14]]
        error.add_note(f"{pair.features}: {wrapper.__name__}, full={full}, {len(request)} arguments: {shown}")
        raise
    return replies


def sweep(features, cases, seed):
    """Check a generated request for each (command name, wrapper) in `cases`."""
    rng, pair = random.Random(seed), Pair(features)
    for name, wrapper in cases:
        check(pair, wrapper, at_limits(name, rng, MAX_BYTES, MAX_ARGUMENTS), rng.random() < 0.5)
    if features.notifications:
        assert any(isinstance(reply, Pushes) for reply in pair.node.answers(SUBSCRIBER)[1:])


@pytest.mark.long
def test_every_command_has_a_valid_form():
    """Otherwise the sweeps would test only its parser. Add the arguments to `_BY_HAND`."""
    assert [name for name in NAMES if not forms_of(name)] == []


@pytest.mark.parametrize("wrapper", [multi, *SINGLE, *map(once, SINGLE)], ids=lambda wrapper: wrapper.__name__)
def test_help_of_a_logged_command_in_every_wrapper(wrapper):
    """The node answers HELP itself, so it must never be sent to the leader as part of a write."""
    names = [name for name in NAMES if SPECS[name].subcommands]
    assert {"object", "memory", "xinfo", "xgroup"} <= set(names)
    pair = Pair(NONE._replace(at_follower=True))
    for name in names:
        replies = check(pair, wrapper, words([name, "help"]), False)
        if wrapper is single_request_transaction:
            assert replies == [Failure("ERR", f"{name.upper()} HELP is not allowed inside RAFTKV.EXEC")]


@pytest.mark.long
@pytest.mark.parametrize("features", [ALL, NONE], ids=str)
def test_a_request_that_doubles_in_every_wrapper(features):
    """With all features and with none. The wrappers that repeat it reach the limit on the encoded size."""
    pair, request = Pair(features), [b"RAFTKV.REGISTRY.DELETE", b"x" * 1_024]
    refused = {wrapper for wrapper in WRAPPERS if "encoded for" in repr(check(pair, wrapper, request, True))}
    assert refused >= {single_request_transaction, script, task_writes}


@pytest.mark.long
@pytest.mark.sample(4)
@pytest.mark.parametrize("number", range(len(FEATURES)), ids=lambda number: str(FEATURES[number]))
def test_every_command_at_its_limits(number):
    """Each command in one wrapper, which changes with the features."""
    sweep(FEATURES[number], zip(NAMES, itertools.islice(itertools.cycle(WRAPPERS), number, None), strict=False), number)


@pytest.mark.exhaustive
@pytest.mark.parametrize("features", FEATURES, ids=str)
def test_every_command_in_every_wrapper(features):
    """The whole product."""
    sweep(features, itertools.product(NAMES, WRAPPERS), str(features))
