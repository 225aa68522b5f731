"""No path around a user's permissions: pipelines, wrappers, coordination, sessions, and changes of users."""

import pytest

from raftkv.kv.acl.redaction import redacted
from raftkv.kv.acl.users import password_hash
from raftkv.kv.replies import OK
from tests.node.router.access.users import Users

SESSION = "ab" * 16


def test_each_request_of_a_pipeline_is_checked():
    """A denied write in the middle of a run is refused alone, and a login in a pipeline applies to what follows."""
    harness = Users()
    app = harness.user("app", "+@all ~a*")
    assert harness.codes("SET a 1", "SET b 1", "SET a 2", "GET b", "GET a", connection=app) == [
        "ok",
        "NOPERM",
        "ok",
        "NOPERM",
        "ok",
    ]
    assert harness.codes("SET c 1", "AUTH app pw", "SET b 1", connection=harness.connect()) == ["ok", "ok", "NOPERM"]
    assert harness.run("GET b") == [None]


def test_a_restricted_default_user_leaves_the_fast_path():
    """A connection that has used the fast path is checked as soon as its user is restricted."""
    harness = Users()
    other = harness.connect()
    assert harness.codes("SET b 1", connection=other) == ["ok"]
    harness.run("ACL SETUSER default resetkeys ~a")
    assert harness.codes("SET b 2", connection=other) == ["NOPERM"]


@pytest.mark.parametrize(
    ("line", "allowed"),
    [
        ("RAFTKV.EXEC 0 3 SET a: 1 2 GET a:", True),
        ("RAFTKV.EXEC 0 3 SET a: 1 3 SET b 1", False),
        ("RAFTKV.EXEC 0 1 FLUSHALL", False),
        ("RAFTKV.EXEC 1 b 0", False),
        ("RAFTKV.IMPORT 0 3 SET a: 1", True),
        ("RAFTKV.IMPORT 0 3 SET b 1", False),
        ("RAFTKV.REVISIONS b", False),
        (f"RAFTKV.ONCE {SESSION} 1 0 SET a: 1", True),
        (f"RAFTKV.ONCE {SESSION} 1 0 SET b 1", False),
        (f"RAFTKV.ONCE {SESSION} 1 0 RAFTKV.EXEC 0 3 SET b 1", False),
        ("RAFTKV.REGISTRY.PUT a:x 1", True),
        ("RAFTKV.REGISTRY.PUT r:x 1", False),
        ("RAFTKV.REGISTRY.RANGE r: PREFIX", True),
        ("RAFTKV.REGISTRY.RANGE a PREFIX", False),
        ("RAFTKV.REGISTRY.RANGE a:1 END a:2", True),
        ("RAFTKV.REGISTRY.RANGE a:1 END b", False),
        ("RAFTKV.REGISTRY.DELETE r: PREFIX", False),
        ("RAFTKV.REGISTRY.HISTORY 0 b", False),
        ("RAFTKV.REGISTRY.WATCH 0 0 b PREFIX", False),
        ("RAFTKV.REGISTRY.STREAM 0 0 b PREFIX", False),
        ("RAFTKV.REGISTRY.TXN IF r:x VERSION = 0 THEN PUT a:x 1 0", True),
        ("RAFTKV.REGISTRY.TXN IF b VERSION = 0 THEN PUT a:x 1 0", False),
        ("RAFTKV.REGISTRY.TXN ELSE DELETE a: b", False),
        ("RAFTKV.LOCK.HOLDERS a:x", True),
        ("RAFTKV.LOCK.ACQUIRE b 1", False),
        ("RAFTKV.LOCK.RELEASE r:x 1", False),
        ("RAFTKV.TASK.ENQUEUE new a:q job x", True),
        ("RAFTKV.TASK.ENQUEUE new b job x", False),
        ("RAFTKV.TASK.ENQUEUE new a:q job x LIMIT 1 SCOPE a:r", True),
        ("RAFTKV.TASK.ENQUEUE new a:q job x LIMIT 1 SCOPE b", False),
        ("RAFTKV.TASK.CLAIM 1 1 2 a:q b job", False),
        ("RAFTKV.TASK.BCLAIM 0 1 1 1 b job", False),
        ("RAFTKV.TASK.DECLARE 0 a:q job s", True),
        ("RAFTKV.TASK.DECLARE 0 a:q job s b job t", False),
        ("RAFTKV.TASK.LIMITS 1 a:q job 1 0", True),
        ("RAFTKV.TASK.LIMITS 1 b job 1 0", False),
        ("RAFTKV.TASK.SHOW ours", True),
        ("RAFTKV.TASK.SHOW theirs", False),
        ("RAFTKV.TASK.CANCEL theirs", False),
        ("RAFTKV.TASK.COMPLETE theirs 1 x", False),
        ("RAFTKV.TASK.LIST QUEUE a:q", True),
        ("RAFTKV.TASK.LIST", False),
        ("RAFTKV.TASK.COUNTS", False),
        ("RAFTKV.TASK.BACKLOG", False),
        ("RAFTKV.TASK.BACKLOG a:q", True),
        ("RAFTKV.TASK.HELD 1 0", False),
        ("RAFTKV.LEASE.REVOKE 1", False),
        ("RAFTKV.LEASE.REVOKE 2", False),
        ("RAFTKV.TRANSFER", False),
        ("RAFTKV.CHANGE 1 remove n2", False),
    ],
)
def test_raftkv_commands_follow_the_rules(line, allowed):
    """Wrapped commands, registry ranges, locks, queues, leases and membership are all covered."""
    harness = Users()
    harness.run("RAFTKV.LEASE.GRANT 9000", "RAFTKV.TASK.ENQUEUE ours a:q job x", "RAFTKV.TASK.ENQUEUE theirs b job x")
    app = harness.user("app", "+@all -@dangerous ~a:* %R~r:*")
    assert harness.codes(f"RAFTKV.SESSION {SESSION}", line, connection=app) == ["ok", "ok" if allowed else "NOPERM"]


def test_a_session_belongs_to_its_user():
    """Another user who knows the id gets no stored reply, and a denial uses up its sequence number."""
    harness = Users()
    first, second = harness.user("first", "+incr ~a"), harness.user("second", "+@all ~* &*")
    once = f"RAFTKV.ONCE {SESSION}"
    lines = f"RAFTKV.SESSION {SESSION}", f"{once} 1 0 INCR a", f"{once} 2 0 INCR b", f"{once} 3 0 INCR a"
    assert harness.codes(*lines, connection=first) == ["ok", "ok", "NOPERM", "ok"]
    for other in (1, second):
        assert harness.codes(f"{once} 1 0 INCR a", connection=other) == ["NOSESSION"]
    assert harness.run(f"{once} 1 0 INCR a", connection=first) == [1]


def test_a_profile_needs_access_to_its_queues_at_every_claim():
    """Not only when it is registered."""
    harness = Users()
    worker = harness.user("worker", "+@read +@write ~q")
    lease, _ = harness.run("RAFTKV.LEASE.GRANT 9000", "RAFTKV.TASK.ENQUEUE t q job x", connection=worker)
    denied, profile = harness.run(
        *(f"RAFTKV.TASK.SERVE {lease} {each} job" for each in ("2 q r", "1 q")), connection=worker
    )
    take = f"RAFTKV.TASK.TAKE {lease} 1 {profile.decode()}"
    assert (denied.code, harness.run(take, connection=worker)[0][0][0]) == ("NOPERM", b"t")
    harness.run("ACL SETUSER worker resetkeys ~r")
    assert harness.run(take, connection=worker)[0].code == "NOPERM"


def test_a_task_with_a_denied_write_fails_its_attempt():
    """Nothing is committed, the task records why, and the worker can end its own lease."""
    harness = Users()
    worker = harness.user("worker", "+@read +@write ~q")
    lease, _ = harness.run("RAFTKV.LEASE.GRANT 9000", "RAFTKV.TASK.ENQUEUE t q job x RETRIES 0", connection=worker)
    [[attempt]] = harness.run(f"RAFTKV.TASK.CLAIM {lease} 1 1 q job", connection=worker)
    line = f"RAFTKV.ONCE {SESSION} 1 0 RAFTKV.TASK.COMPLETE t {attempt[1]} x 3 SET q 1 3 SET b 1"
    _, (state, error) = harness.run(f"RAFTKV.SESSION {SESSION}", line, connection=worker)
    assert (state, b"NOPERM" in error, harness.run("EXISTS q b")) == (b"failed", True, [0])
    assert harness.run(f"RAFTKV.LEASE.REVOKE {lease}", connection=worker) == [1]


@pytest.mark.parametrize(
    ("line", "harmless", "change"),
    [
        ("PING", "SETUSER app off resetpass", "DELUSER app"),
        ("SUBSCRIBE c", "SETUSER app &d", "SETUSER app resetchannels &d"),
        ("BLPOP a 0", "SETUSER app ~b", "SETUSER app resetkeys ~b"),
        ("MONITOR", "SETUSER app -get", "SETUSER app -@admin"),
    ],
)
def test_a_change_reaches_open_connections(line, harmless, change):
    """A connection is closed exactly when what it is doing is no longer allowed."""
    harness = Users()
    app = harness.user("app", "+@all ~a &c")
    harness.run(line, connection=app)
    harness.run(f"ACL {harmless}")
    assert not harness.is_closed(app)
    harness.run(f"ACL {change}")
    assert harness.is_closed(app)


def test_a_queued_transaction_does_not_outlive_its_permission():
    """EXEC fails if the user changed after a command was queued."""
    harness = Users()
    app = harness.user("app", "+@all ~a")
    harness.run("MULTI", "SET a 1", connection=app)
    harness.run("ACL SETUSER app resetkeys")
    assert harness.codes("EXEC", connection=app) == ["EXECABORT"]


def test_users_survive_a_flush_and_wait_for_version_2():
    """FLUSHALL leaves the users, and an older cluster refuses them."""
    harness = Users()
    assert harness.run("ACL SETUSER app", "FLUSHALL", "ACL USERS") == [OK, OK, [b"app", b"default"]]
    old = Users(version=1)
    old.replica.versions.obstacles = lambda version: "upgrade raftkv on n3"
    assert old.codes("ACL SETUSER app on") == ["ERR"]
    assert len(old.batches()) == 1


def test_no_password_is_logged_or_shown():
    """The log holds hashes; monitors, errors, ACL LOG and audit events hold neither."""

    class Events(list):
        def info(self, event, **fields):
            self.append((event, fields))

        warning = info

    harness, events = Users(), Events()
    harness.router.access.audit.events = events
    harness.run("MONITOR", connection=harness.connect())
    harness.run("ACL SETUSER u on >hunter2", "ACL SETUSER u <hunter3", "ACL SETUSER u (>hunter4)", "AUTH u hunter5")
    harness.run("HELLO 2 AUTH u hunter6", f"RAFTKV.ONCE {SESSION} 1 0 ACL SETUSER u >hunter7", "ACL LOG", "ACL LIST")
    assert "hunter" not in repr((harness.replica.log, harness.deliveries, events))
    assert password_hash(b"hunter2") in b"".join(harness.replica.log)
    outcomes = [
        (event, fields.get("outcome"))
        for event, fields in events
        if "setuser" in fields.get("command", "setuser").lower()
    ]
    assert (
        sorted(outcomes, key=str)
        == [("admin_command", one) for one in ("ERR", "ERR", "OK")] + [("login_failed", None)] * 2
    )


@pytest.mark.parametrize(
    "line",
    [
        "auth PW",
        "auth u PW",
        "hello 3 auth PW",
        "hello auth u PW",
        "hello 3 auth u PW setname n",
        "acl dryrun u auth PW",
    ],
)
def test_malformed_logins_are_redacted_too(line):
    """A password in the wrong place is still hidden."""
    assert b"PW" not in redacted(line.encode().split())


def test_events_about_failed_logins_are_limited():
    """A flood of wrong passwords gives ten events a second, and one entry in ACL LOG."""

    class Events(list):
        def warning(self, event, **fields):
            self.append(fields["suppressed"])

        def info(self, event, **fields):
            pass

    harness, events = Users(), Events()
    harness.router.access.audit.events = events
    for _ in range(30):
        harness.run("AUTH a b")
    harness.pass_time(1000)
    harness.run("AUTH a b")
    assert events == [0] * 10 + [20]
    assert [entry[b"count"] for entry in harness.run("ACL LOG")[0]] == [31]


def test_a_task_is_checked_by_the_queue_that_it_has_in_the_selected_database():
    """A fence names its attempt in any database, so it is checked by that attempt's queue."""
    harness = Users()
    harness.run("RAFTKV.LEASE.GRANT 9000", "RAFTKV.TASK.ENQUEUE t b f x")
    [[[_, fence, *_]]] = harness.run("RAFTKV.TASK.CLAIM 1 1 1 b f")
    app = harness.user("app", "+@all ~a")
    assert harness.codes("SELECT 1", "RAFTKV.TASK.ENQUEUE t a f x", connection=app) == ["ok", "ok"]
    assert harness.codes("RAFTKV.TASK.SHOW t", connection=app) == ["ok"]
    foreign = f"RAFTKV.TASK.COMPLETE t {fence} r", f"RAFTKV.TASK.RELEASE t {fence}", "SELECT 0", "RAFTKV.TASK.SHOW t"
    assert harness.codes(*foreign, connection=app) == ["NOPERM", "NOPERM", "ok", "NOPERM"]


CHILD = 'RAFTKV.TASK.ENQUEUE child a f x AFTER ["parent"]'


@pytest.mark.parametrize(
    "lines",
    [
        [CHILD],
        [f"RAFTKV.EXEC 1 a 0 3 SET a 1 7 {CHILD} 2 GET a"],
        [f"RAFTKV.IMPORT 0 7 {CHILD}"],
        [f"RAFTKV.ONCE {SESSION} 1 0 {CHILD}"],
        [f"RAFTKV.ONCE {SESSION} 1 0 RAFTKV.EXEC 0 7 {CHILD}"],
        [f"RAFTKV.TASK.COMPLETE running FENCE r 7 {CHILD}"],
        ["MULTI", CHILD, "EXEC"],
    ],
)
@pytest.mark.parametrize("queue", ["readable", "secret"])
def test_a_parent_that_is_not_applied_yet_needs_the_permission_too(lines, queue):
    harness = Users()
    app = harness.user("app", "+@all ~a %R~readable")
    harness.run(f"RAFTKV.SESSION {SESSION}", connection=app)
    harness.run("RAFTKV.LEASE.GRANT 9000", "RAFTKV.TASK.ENQUEUE running a f x")
    [[[_, fence, *_]]], [[revision]] = harness.run("RAFTKV.TASK.CLAIM 1 1 1 a f"), harness.run("RAFTKV.REVISIONS a")
    harness.do(f"RAFTKV.TASK.ENQUEUE parent {queue} f x")
    harness.run(
        *(line.replace("FENCE", str(fence)).replace("1 a 0", f"1 a {revision}") for line in lines), connection=app
    )
    assert (harness.run("RAFTKV.TASK.SHOW child") == [None]) == (queue == "secret")


def test_a_user_cannot_name_another_reader():
    harness = Users()
    assert harness.codes(f"{CHILD} READER default", connection=harness.user("app", "+@all ~a")) == ["ERR"]
