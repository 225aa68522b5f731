"""The output and exit codes of the commands: 0 for success, 1 for failure, 2 for a usage error."""

import json
import sys
import tempfile
import types
from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.wal import LOCK_PATH
from raftkv_cli.commands import cluster, demo
from raftkv_cli.devcluster.processes import Nodes, NodeSpec, Ports
from raftkv_cli.devcluster.registry import cluster_lock
from raftkv_cli.main import main
from tests.cli.fake_cluster import transferring
from tests.cli.fake_node import FakeNode, bulk

NODE = ["node", "--name", "n1", "--data-dir", "data", "--client", "127.0.0.1:7001", "--peer", "127.0.0.1:7101"]
STATUS = {
    "cluster": "raftkv",
    "leader": "n2",
    "term": 3,
    "nodes": [
        {
            "name": "n1",
            "role": "unreachable",
            "pid": None,
            "client": None,
            "peer": "127.0.0.1:7101",
            "last": None,
            "committed": None,
            "applied": None,
            "digest": None,
            "lag": None,
            "membership": "voter",
            "release": None,
            "version": None,
            "max_version": None,
        },
        {
            "name": "n2",
            "role": "leader",
            "pid": 42,
            "client": "127.0.0.1:7002",
            "peer": "127.0.0.1:7102",
            "last": 9,
            "committed": 9,
            "applied": 9,
            "digest": "00ff",
            "lag": 0,
            "membership": "voter",
            "release": "0.2.0",
            "version": 2,
            "max_version": 1,
        },
    ],
    "configuration": 1,
    "changing": False,
    "machine_version": 1,
    "restored": {},
    "autopilot": {
        "paused": False,
        "steps": [{"action": "remove", "node": "n1", "reason": "silent", "in_ms": 90_061_999}],
        "last": None,
    },
}


def run(*arguments: str) -> Result:
    """What `raftkv` does with `arguments`, in this process."""
    return CliRunner().invoke(main, list(arguments))


def answer_status(request: list[bytes]) -> bytes:
    """What a node answers to RAFTKV.STATUS."""
    return bulk(json.dumps(STATUS).encode()) if request == [b"RAFTKV.STATUS"] else b"-ERR unknown command\r\n"


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[NodeSettings]:
    """The settings that `raftkv node` would have run nodes with."""
    settings: list[NodeSettings] = []
    server = types.ModuleType("raftkv.server.process.main")

    def record(given: NodeSettings) -> int:
        settings.append(given)
        return 0

    vars(server)["run"] = record
    monkeypatch.setitem(sys.modules, "raftkv.server.process.main", server)
    return settings


def test_a_node_gets_what_the_command_line_says(started: list[NodeSettings], tmp_path: Path) -> None:
    """Every option of `raftkv node` reaches the settings, and the secret loses the newline of its file."""
    secret = tmp_path / "secret"
    secret.write_bytes(b"0123456789abcdef\n")
    result = run(
        *NODE, "--admin", "127.0.0.1:7201", "--advertise-client", "a:1", "--advertise-peer", "b:2", "--cluster-name", "c",
        "--cluster", "n1=b:2,n2=127.0.0.1:7102", "--secret-file", str(secret), "--insecure", "--stop-at-end-of-input",
        "--compact-entries", "9", "--compact-bytes", "99", "--log-format", "json", "--log-level", "debug",
    )  # fmt: skip
    assert result.exit_code == 0, result.output
    [settings] = started
    assert settings.cluster == {"n1": Address("b", 2), "n2": Address("127.0.0.1", 7102)}
    assert (settings.name, settings.data_dir, settings.cluster_name) == ("n1", Path("data"), "c")
    assert (settings.client, settings.peer, settings.admin) == tuple(
        Address("127.0.0.1", port) for port in (7001, 7101, 7201)
    )
    assert (settings.advertise_client, settings.advertise_peer) == (Address("a", 1), Address("b", 2))
    assert (settings.secret, settings.insecure, settings.stop_at_end_of_input) == (b"0123456789abcdef", True, True)
    assert (settings.tuning.compact_entries, settings.tuning.compact_bytes) == (9, 99)
    assert (settings.log_format, settings.log_level) == ("json", "debug")


@pytest.mark.parametrize(
    ("extra", "says"),
    [
        (["--client", "nowhere"], "HOST:PORT"),
        (["--client", "10.0.0.1:7001"], "--insecure"),
        (["--cluster", "n2=127.0.0.1:7102"], "does not list"),
        (["--cluster", "n1"], "NAME=HOST:PORT"),
        (["--name", "a/b"], "--name"),
        (["--secret-file", "no-such-file"], "cannot be read"),
        (["--log-level", "loud"], "--log-level"),
        (["--no-such-option"], "No such option"),
    ],
)
def test_a_node_used_wrongly_says_what_to_do(started: list[NodeSettings], extra: list[str], says: str) -> None:
    """A setting that cannot be used ends the command with exit code 2 and a message that names it, before anything is opened."""
    result = run(*NODE, *extra)
    assert (result.exit_code, started) == (2, [])
    assert says in result.output


def test_a_secret_file_must_be_short(started: list[NodeSettings], tmp_path: Path) -> None:
    """A file that is too large to be a secret is refused and not read to its end."""
    secret = tmp_path / "secret"
    secret.write_bytes(b"x" * 5000)
    result = run(*NODE, "--secret-file", str(secret))
    assert (result.exit_code, started) == (2, [])
    assert "4096 bytes" in result.output


def test_status_as_json_is_exactly_what_the_node_knows() -> None:
    """`raftkv status --json` prints the documented fields, as the node that was asked gave them."""
    with FakeNode(answer_status) as node:
        result = run("status", "--server", node.address, "--json")
    with_defaults = msgspec.to_builtins(msgspec.convert(STATUS, ClusterStatus))
    assert (result.exit_code, json.loads(result.stdout)) == (0, with_defaults)
    assert with_defaults.keys() >= STATUS.keys()


def test_status_as_a_table_shows_every_node() -> None:
    """`raftkv status` names the leader and has a row for each node, one that is unreachable too."""
    with FakeNode(answer_status) as node:
        result = run("status", "--server", node.address)
    assert "leader n2" in result.stdout
    assert [line.split()[:2] for line in result.stdout.splitlines()[2:]] == [["n1", "unreachable"], ["n2", "leader"]]


def test_the_next_server_is_asked_when_one_is_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    """Of several servers, here from the environment, the first that answers is asked."""
    with FakeNode(answer_status) as node:
        monkeypatch.setenv("RAFTKV_SERVER", f"127.0.0.1:1,{node.address}")
        assert run("status", "--json").exit_code == 0


def test_status_without_any_node_fails_and_names_each() -> None:
    """When nobody answers, the exit code is 1 and the message names each address and what can be done."""
    result = run("status", "--server", "127.0.0.1:1,127.0.0.1:2")
    assert result.exit_code == 1
    assert all(part in result.output for part in ("127.0.0.1:1", "127.0.0.1:2", "RAFTKV_SERVER"))


NO_STATUS = (b"{}", b"no json", b'{"term":"\xff"}', b'{"x":' + b"[" * 3000)


@pytest.mark.parametrize("reply", [*map(bulk, NO_STATUS), b"+OK\r\n", b"-NOAUTH no\r\n", b"$-1\r\n"])
def test_status_of_something_else_fails(reply: bytes) -> None:
    """What is not a status, or a refusal, is an error in words and never a traceback."""
    with FakeNode(lambda request: reply) as node:
        result = run("status", "--server", node.address)
    assert (result.exit_code, isinstance(result.exception, SystemExit)) == (1, True)
    assert "Error" in result.output


def test_autopilot_status_shows_pending_and_last_actions() -> None:
    """`raftkv autopilot status` says what is to come and when, and who did something last, which may be a node that led before."""
    done = {"action": "lead", "node": "n2", "reason": "a priority", "wall_ms": 5}

    def answer(request: list[bytes]) -> bytes:
        others = {**STATUS, "nodes": [{**node, "client": leader.address} for node in STATUS["nodes"]]}  # type: ignore[attr-defined]
        told = (
            others
            if len(leader.requests) <= 2
            else {**others, "autopilot": {"paused": False, "steps": [], "last": done}}
        )
        return bulk(json.dumps(told).encode())

    with FakeNode(answer) as leader:
        result = run("autopilot", "status", "--server", leader.address)
    assert result.exit_code == 0, result.output
    first, _, step, last = result.stdout.splitlines()
    assert first == "the autopilot is on; the leader is n2"
    assert step.split() == ["remove", "n1", "1", "day,", "1:01:01", "silent"]
    assert "lead n2; a priority" in last


@pytest.mark.parametrize(
    ("arguments", "sent"), [([], [b"RAFTKV.TRANSFER"]), (["--to", "n2"], [b"RAFTKV.TRANSFER", b"n2"])]
)
def test_a_transfer_is_asked_for(arguments: list[str], sent: list[bytes]) -> None:
    """`raftkv leader transfer` sends RAFTKV.TRANSFER, with the node if one is named, and shows the answer."""
    with FakeNode(transferring()) as node:
        result = run("leader", "transfer", "--server", node.address, *arguments)
    assert (result.exit_code, result.stdout.strip(), node.requests[1]) == (0, "OK", sent)


@pytest.mark.parametrize(("successor", "code"), [("n1", 1), ("n3", 1), (None, 3)])
def test_an_accepted_transfer_may_fail(successor: str | None, code: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """OK is printed only if the requested node leads afterwards."""
    monkeypatch.setattr("raftkv.admin.completion.MARGIN_S", -2)
    with FakeNode(transferring(successor)) as node:
        result = run("leader", "transfer", "--server", node.address, "--to", "n2")
    assert (result.exit_code, result.stdout) == (code, "")


@pytest.mark.parametrize("command", [("status",), ("leader", "transfer"), ("member", "list")])
def test_a_server_that_is_no_node_is_called_so(command: tuple[str, ...]) -> None:
    """Redis answers on a port where a node was expected."""
    with FakeNode(lambda request: b"-ERR unknown command '%b'\r\n" % request[0]) as node:
        result = run(*command, "--server", node.address)
        assert result.exit_code == 1
        assert f"the server at {node.address} is not a raftkv node" in result.output


def test_a_refused_transfer_fails() -> None:
    """The leader's refusal is shown, and the exit code is 1."""
    with FakeNode(lambda request: b"-ERR n9 is not a member\r\n") as node:
        result = run("leader", "transfer", "--to", "n9", "--server", node.address)
    assert result.exit_code == 1
    assert "n9 is not a member" in result.output


def write_state(directory: Path, content: Callable[[], bytes] | bytes) -> None:
    """Put a list of running nodes where `cluster ps` looks."""
    (directory / "cluster.json").write_bytes(content if isinstance(content, bytes) else content())


@pytest.mark.long
def test_ps_shows_which_nodes_answer(tmp_path: Path) -> None:
    """`raftkv cluster ps` lists each node of the state file, and whether it answers PING."""
    with FakeNode(lambda request: b"+PONG\r\n") as node:
        rows = [
            {"name": "n1", "pid": 1, "client": node.address, "peer": "p", "admin": "a"},
            {"name": "n2", "pid": 2, "client": "127.0.0.1:1", "peer": "p", "admin": "a"},
        ]
        write_state(tmp_path, json.dumps(rows).encode())
        result = run("cluster", "ps", "--data-dir", str(tmp_path), "--json")
        table = run("cluster", "ps", "--data-dir", str(tmp_path))
    assert json.loads(result.stdout) == [{**rows[0], "alive": True}, {**rows[1], "alive": False}]
    assert [line.split()[:3] for line in table.stdout.splitlines()[1:]] == [["n1", "1", "True"], ["n2", "2", "False"]]


@pytest.mark.parametrize("content", [None, b"", b"[1]", b"\xff", b'[{"name":"\xff"}]', b'[{"x":' + b"[" * 3000])
def test_ps_without_a_cluster_says_where_it_looked(tmp_path: Path, content: bytes | None) -> None:
    """A directory without a list of nodes, or with something else in its place, is named in the error."""
    if content is not None:
        write_state(tmp_path, content)
    result = run("cluster", "ps", "--data-dir", str(tmp_path))
    assert result.exit_code == 2
    assert "cluster.json" in result.output


@pytest.mark.parametrize(("option", "value"), [("--nodes", "9"), ("--base-port", "80"), ("--data-dir", __file__)])
def test_a_cluster_used_wrongly_says_what_to_do(option: str, value: str) -> None:
    """An invalid option of `raftkv cluster start` gives a one-line error that names it."""
    result = run("cluster", "start", option, value)
    assert (result.exit_code, result.output.startswith(f"Error: {option}: ")) == (2, True), result.output


def test_the_command_that_starts_a_node_again_works_anywhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The nodes' command lines use absolute paths."""
    planned: list[NodeSpec] = []

    def look(data_dir: Path, specs: list[NodeSpec]) -> None:
        planned.extend(specs)
        raise InvalidSettings("that is enough")

    monkeypatch.setattr(cluster, "check_not_running", look)
    monkeypatch.chdir(tmp_path)
    run("cluster", "start", "--data-dir", "data", "--secret-file", "secret")
    command = planned[0].command(planned)
    assert command[command.index("--data-dir") + 1] == str(tmp_path / "data" / "n1")
    assert command[command.index("--secret-file") + 1] == str(tmp_path / "secret")


def test_of_two_that_start_a_cluster_at_once_one_does(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Of two concurrent starts, the one that saw neither nodes nor listeners is refused before it starts any."""

    def start_more(data_dir: Path, nodes: Nodes) -> None:
        raise AssertionError("nodes were started")

    monkeypatch.setattr(cluster, "write_state", start_more)
    monkeypatch.setattr(Ports, "taken", lambda ports: [])
    with cluster_lock(tmp_path):
        result = run("cluster", "start", "--data-dir", str(tmp_path))
    assert (result.exit_code, "the cluster is already running" in result.output) == (2, True)


def test_a_demonstration_that_is_interrupted_leaves_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A user who has seen enough does not find the logs of three nodes on the disk later."""

    def interrupt(running: demo.Demo) -> None:
        assert len(list(tmp_path.iterdir())) == 1
        raise KeyboardInterrupt

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setattr(demo, "run_demo", interrupt)
    assert run("demo").exit_code == 1
    assert list(tmp_path.iterdir()) == []


def test_a_cluster_does_not_start_on_ports_in_use(tmp_path: Path) -> None:
    with FakeNode(lambda request: b"+PONG\r\n") as node:
        port = node.address.rpartition(":")[2]
        result = run("cluster", "start", "--data-dir", str(tmp_path / "data"), "--base-port", port)
    assert result.exit_code == 2
    assert port in result.output
    assert "--base-port" in result.output
    assert not (tmp_path / "data").exists(), "what is left would keep a cluster on other ports from beginning"


@pytest.mark.parametrize(
    ("options", "says"),
    [(("--base-port", "7301"), "--base-port 7001"), (("--nodes", "5"), "--nodes 3"), (("--nodes", "1"), "--nodes 3")],
)
def test_a_cluster_goes_on_as_it_was_or_not_at_all(tmp_path: Path, options: tuple[str, str], says: str) -> None:
    """Started on other ports, or with more or fewer nodes, its members would not find each other: that is refused before anything is
    written, and with what to say instead."""
    rows = [
        {
            "name": f"n{n}",
            "pid": 1,
            "client": f"127.0.0.1:{7000 + n}",
            "peer": f"127.0.0.1:{7100 + n}",
            "admin": f"127.0.0.1:{7200 + n}",
        }
        for n in (1, 2, 3)
    ]
    write_state(tmp_path, json.dumps(rows).encode())
    result = run("cluster", "start", "--data-dir", str(tmp_path), *options)
    assert result.exit_code == 2
    assert says in result.output
    assert [path.name for path in tmp_path.iterdir()] == ["cluster.json"]
    assert json.loads((tmp_path / "cluster.json").read_bytes()) == rows


def test_a_cluster_does_not_begin_among_the_data_of_a_node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """It would start an empty cluster on the ports where the user expects that node's data."""
    monkeypatch.setattr(Ports, "taken", lambda ports: [1])
    OsDisk(tmp_path).lock(LOCK_PATH).release()
    result = run("cluster", "start", "--data-dir", str(tmp_path))
    assert result.exit_code == 2
    assert f"{tmp_path} is the data directory of a single node" in result.output


def test_an_existing_cluster_gets_no_advice_to_change_ports(tmp_path: Path) -> None:
    """With data it has to keep them, so the process that listens there has to go."""
    with FakeNode(lambda request: b"+PONG\r\n") as node:
        port = int(node.address.rpartition(":")[2])
        row = {
            "name": "n1",
            "pid": 1,
            "client": node.address,
            "peer": f"127.0.0.1:{port + 100}",
            "admin": f"127.0.0.1:{port + 200}",
        }
        write_state(tmp_path, json.dumps([row]).encode())
        result = run("cluster", "start", "--data-dir", str(tmp_path), "--nodes", "1", "--base-port", str(port))
    assert result.exit_code == 2
    assert str(port) in result.output
    assert "--base-port" not in result.output
