"""Every change of a password is logged, and no password is, even if the command that carries it is malformed."""

import socket
from functools import partial

import pytest
from structlog.testing import capture_logs

import raftkv
from raftkv.codec.resp import encode_reply
from raftkv.kv.acl.users import password_hash
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import CommandError
from raftkv.net.loopback import HOST, Ports
from raftkv.node.router.users.commands import parse_change
from raftkv_cli.polling import wait_until

MALFORMED = """
ACL SETUSER >hunter2
ACL SETUSER >hunter2 on
ACL SETUSER bob>hunter2 on
ACL SETUSER bob on hunter2
ACL SETUSER bob on > hunter2
ACL SETUSER bob on #hunter2
ACL SETUSER bob (>hunter2)
ACL SETUSR bob >hunter2
ACL >hunter2
ACL DELUSER bob >hunter2
ACL GETUSER bob hunter2
ACL WHOAMI bob hunter2
ACL DRYRUN bob >hunter2
AUTH hunter2 default
AUTH default hunter2 extra
AUHT hunter2
HELLO hunter2
HELLO 2 default hunter2
HELLO 2 AUHT default hunter2
HELLO 2 AUTH hunter2
HELLO 2 AUTH hunter2 SETNAME name
HELLO 2 SETNAME name default hunter2
CONFIG SET requirepass hunter2
CONFIG SET requirepass=hunter2
CONFIG SET hunter2 requirepass
CONFIG SET rekwirepss hunter2
CONFIG GET requirepass hunter2
CONFIG requirepass hunter2
SENTINEL SET raftkv auth-pass hunter2
MIGRATE host 1 key 0 1 AUTH hunter2
"""


def node_in(directory, ports, password):
    return raftkv.Node(directory, client=f"{HOST}:{ports.client[0]}", peer=f"{HOST}:{ports.peer[0]}", password=password)


def is_saved(directory, password):
    """A node that stops before it has saved a change logs it again."""
    saved = (directory / "users").read_bytes() if (directory / "users").exists() else b""
    return b"+get" in saved and password_hash(password.encode()) in saved and password_hash(b"pw") not in saved


def test_every_change_of_a_password_is_an_event(tmp_path):
    """Whether a password file or a command makes it. A restart that changes nothing logs nothing."""
    ports, changes = Ports.free(1), []
    for password, commands in (
        ("first", ["SETUSER bob on >pw", "SETUSER bob +get", "SETUSER bob nopass"]),
        ("first", []),
        ("second", []),
    ):
        with capture_logs() as events, node_in(tmp_path, ports, password) as node:
            for command in commands:
                node.client.execute("ACL", *command.split())
            wait_until("the saved users", partial(is_saved, tmp_path, password), 30)
        fields = ("user", "added", "removed", "in_password_file")
        changes.append([tuple(map(one.get, fields)) for one in events if one["event"] == "password_changed"])
    assert changes == [
        [("default", 1, 0, True), ("bob", 1, 0, False), ("bob", 0, 1, False)],
        [],
        [("default", 1, 1, True)],
    ]


@pytest.mark.long
def test_a_change_that_opens_a_user_to_anyone_is_a_warning(tmp_path):
    with capture_logs() as events, node_in(tmp_path, Ports.free(1), "first") as node:
        saved, hashed = tmp_path / "users", password_hash(b"first")
        wait_until("the replicated password", lambda: saved.exists() and hashed in saved.read_bytes(), 30)
        for rules in ("unused nopass", "bob nopass", "bob on", "bob +get", "default on nopass ~* &* +@all"):
            node.client.execute("ACL", "SETUSER", *rules.split())
    opened = [(one["user"], one["log_level"]) for one in events if one["event"] == "password_not_required"]
    assert opened == [("bob", "warning"), ("default", "warning")]


@pytest.mark.long
def test_a_malformed_command_leaves_its_password_nowhere(tmp_path):
    """Not in the events, SLOWLOG, ACL LOG, MONITOR or the data directory, in whichever wrapper it was sent."""
    ports, lines = Ports.free(1), MALFORMED.strip().splitlines()

    def exchange(connection, *lines):
        requests = [line.encode().split() for line in (*lines, "ECHO finished")]
        connection.sendall(b"".join(encode_reply(request, 2) for request in requests))
        return until_finished(connection)

    def until_finished(connection):
        received = b""
        while b"finished" not in received:
            more = connection.recv(1 << 16)
            assert more
            received += more
        return received

    with (
        capture_logs() as events,
        node_in(tmp_path, ports, "admin") as node,
        socket.create_connection((HOST, ports.client[0]), 30) as client,
        socket.create_connection((HOST, ports.client[0]), 30) as monitor,
    ):
        monitor.sendall(b"AUTH admin\r\nMONITOR\r\n")
        wait_until("the monitor", lambda: b"cmd=monitor" in node.client.execute("CLIENT", "LIST"), 30)
        requests = ["AUTH admin", "CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1000"]
        session = "5e" * 16
        requests.append(f"RAFTKV.SESSION {session}")
        for number, line in enumerate(lines, 1):
            requests += [line, "MULTI", line, "EXEC", f"RAFTKV.EXEC 0 {len(line.split())} {line}"]
            requests.append(f"RAFTKV.ONCE {session} {number} 0 {line}")
        exchange(client, *requests)
        shown = [node.client.execute(*words) for words in (("SLOWLOG", "GET", -1), ("ACL", "LOG"), ("ACL", "LIST"))]
        shown.append(until_finished(monitor))
    assert len(shown[0]) > len(lines)
    assert [one for one in (*events, *shown[0], *shown[1:]) if "hunter2" in repr(one)] == []
    assert [path for path in tmp_path.rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()] == []


def test_a_new_name_may_have_a_pair_of_brackets():
    """An address in brackets is no password rule, but one may still follow it."""
    assert parse_change(parse_request([b"acl", b"setuser", b"ann<a@b>"])).name == b"ann<a@b>"
    with pytest.raises(CommandError):
        parse_change(parse_request([b"acl", b"setuser", b"ann<a@b>>secret"]))


def test_only_an_existing_user_may_be_named_like_a_password_rule():
    """Such a user can still be changed and deleted."""
    change, deletion = (parse_request([b"acl", word, b"a>b"]) for word in (b"setuser", b"deluser"))
    assert (parse_change(deletion).names, parse_change(deletion, {b"a>b"}).names) == ((), (b"a>b",))
    assert parse_change(change, {b"a>b"}).name == b"a>b"
    with pytest.raises(CommandError):
        parse_change(change)
