"""The CLI on real clusters: starting, restarting and querying them."""

import json
import os
import shlex
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from raftkv import connect
from raftkv.admin.cluster import Admin
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import RaftkvError, ReplyError
from raftkv_cli.devcluster.processes import STOP_SECONDS, Ports
from raftkv_cli.polling import wait_until
from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.ports import free_base

pytestmark = pytest.mark.skipif(
    sys.platform == "win32", reason="the commands are stopped with SIGTERM, which Windows does not have"
)


def raftkv(*arguments: str) -> subprocess.CompletedProcess[str]:
    """What `raftkv` with `arguments` does, in a process of its own."""
    command = [sys.executable, "-m", "raftkv_cli", *arguments]
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE_SECONDS, check=False)


class DevelopmentCluster:
    """A running `raftkv cluster start`, its output in a file."""

    def __init__(self, directory: Path, base_port: int) -> None:
        self.directory = directory
        self.base_port = base_port
        self.output = directory.with_suffix(".out")
        self._process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start it and wait until it takes writes."""
        command = [
            "cluster",
            "start",
            "--nodes",
            "3",
            "--data-dir",
            str(self.directory),
            "--base-port",
            str(self.base_port),
        ]
        with self.output.open("ab") as output:
            self._process = subprocess.Popen(
                [sys.executable, "-m", "raftkv_cli", *command], stdout=output, stderr=output
            )
        wait_until(
            f"a write to {self.address}; the cluster's output is\n{self.output.read_text()}",
            self._takes_writes,
            DEADLINE_SECONDS,
        )

    @property
    def address(self) -> str:
        """Where clients reach n1."""
        return f"127.0.0.1:{self.base_port}"

    def _takes_writes(self) -> bool:
        try:
            with DirectConnection(self.address) as connection:
                return connection.call("SET", "probe", "1") == b"OK"
        except Unreachable, ReplyError:
            return False

    def kill(self) -> None:
        """SIGKILL to `raftkv cluster start` itself, which can do nothing about its nodes any more."""
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None

    def stop(self, number: int = signal.SIGTERM) -> int | None:
        """Signal it and wait; its exit code, None if it was not running."""
        if self._process is None:
            return None
        self._process.send_signal(number)
        code = self._process.wait(STOP_SECONDS + 20)
        self._process = None
        return code


@pytest.fixture
def development(tmp_path: Path) -> Iterator[DevelopmentCluster]:
    """A development cluster that has not been started."""
    cluster = DevelopmentCluster(tmp_path / "data", free_base())
    yield cluster
    cluster.stop()


@pytest.mark.long
def test_a_development_cluster_starts_stops_and_goes_on(development: DevelopmentCluster) -> None:
    """`raftkv cluster start` runs three nodes that `ps` and `status` see, ends with exit code 0 on Ctrl-C, and has its data next time."""
    development.start()
    with DirectConnection(development.address) as connection:
        connection.call("SET", "k", "v")
    rows = json.loads(raftkv("cluster", "ps", "--data-dir", str(development.directory), "--json").stdout)
    assert [(row["name"], row["alive"]) for row in rows] == [("n1", True), ("n2", True), ("n3", True)]
    known = json.loads(raftkv("status", "--server", development.address, "--json").stdout)
    assert {node["name"]: node["pid"] for node in known["nodes"]} == {row["name"]: row["pid"] for row in rows}
    assert development.stop(signal.SIGINT) == 0
    for row in rows:
        with pytest.raises(ProcessLookupError):
            os.kill(row["pid"], 0)
    development.start()
    with DirectConnection(development.address) as connection:
        assert connection.call("GET", "k") == b"v"
    assert development.stop() == 0
    assert "n2 | " in development.output.read_text()


@pytest.mark.long
def test_a_node_that_dies_is_reported_and_the_others_go_on(development: DevelopmentCluster) -> None:
    """`raftkv cluster start` says which node ended, how, and how to start it again, and the cluster serves on."""
    development.start()
    rows = json.loads(raftkv("cluster", "ps", "--data-dir", str(development.directory), "--json").stdout)
    os.kill(rows[2]["pid"], signal.SIGKILL)
    wait_until("the report", lambda: "n3 (pid" in development.output.read_text(), DEADLINE_SECONDS)
    assert "was killed by signal 9" in development.output.read_text()
    wait_until("writes to go on", development._takes_writes, DEADLINE_SECONDS)
    assert development.stop() == 0


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_node_that_was_started_by_hand_is_not_restarted(development: DevelopmentCluster) -> None:
    """`ps` shows the node, but `restart` refuses before touching any node, and another `start` does not adopt it."""
    development.start()

    def processes() -> dict[str, int]:
        rows = json.loads(raftkv("cluster", "ps", "--data-dir", str(development.directory), "--json").stdout)
        return {row["name"]: row["pid"] for row in rows if row["alive"]}

    before = processes()
    os.kill(before["n3"], signal.SIGKILL)
    mark = "To start it again: "
    wait_until("the report", lambda: mark in development.output.read_text(), DEADLINE_SECONDS)
    command = shlex.split(development.output.read_text().partition(mark)[2].splitlines()[0])
    by_hand = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def refusal() -> str | None:
        done = raftkv("cluster", "restart", "--rolling", "--data-dir", str(development.directory))
        return done.stderr if done.returncode == 1 and "by hand" in done.stderr else None

    try:
        now = {**before, "n3": by_hand.pid}
        wait_until("n3 to be back", lambda: processes() == now, DEADLINE_SECONDS)
        assert f"n3 (pid {by_hand.pid}) was started by hand" in wait_until("the refusal", refusal, DEADLINE_SECONDS)
        assert processes() == now
        assert development.stop() == 0
        done = raftkv(
            "cluster", "start", "--data-dir", str(development.directory), "--base-port", str(development.base_port)
        )
        assert (done.returncode, done.stdout) == (2, "")
        assert "n3 is still running; if it was started by hand, stop it" in done.stderr
        assert by_hand.poll() is None
    finally:
        by_hand.terminate()
        by_hand.wait(STOP_SECONDS)
    development.start()
    running = processes()
    done = raftkv(
        "cluster", "start", "--data-dir", str(development.directory), "--base-port", str(development.base_port)
    )
    assert "the cluster is already running" in done.stderr
    assert processes() == running
    assert development.stop() == 0


@pytest.mark.long
@pytest.mark.exhaustive
def test_a_node_that_was_removed_is_left_out(development: DevelopmentCluster) -> None:
    """`raftkv cluster start` says how it could join again, also at the next start, and `restart` restarts the rest."""

    def reported(times: int) -> bool:
        return development.output.read_text().count("no longer a member of the cluster") == times

    development.start()
    assert raftkv("member", "remove", "n3", "--server", development.address).returncode == 0
    for times in (1, 2):
        wait_until("the report", partial(reported, times), DEADLINE_SECONDS)
        assert "--join" in development.output.read_text().rpartition("To rejoin")[2]
        assert "To start it again" not in development.output.read_text()
        done = raftkv("cluster", "restart", "--rolling", "--data-dir", str(development.directory))
        assert done.returncode == 0, done.stderr
        assert sorted(line.split()[1] for line in done.stdout.splitlines() if line.startswith("restarted")) == [
            "n1;",
            "n2;",
        ]
        assert development.stop() == 0
        if times == 1:
            development.start()


@contextmanager
def counting(url: str) -> Iterator[None]:
    """A program with the Python client increments a counter all the while. No call fails, and each counts once."""
    stop = threading.Event()
    counted: list[int] = []
    failures: list[RaftkvError] = []

    def count() -> None:
        with connect(url) as client:
            while not stop.is_set():
                try:
                    counted.append(client.incr("counter"))
                except RaftkvError as error:
                    failures.append(error)

    thread = threading.Thread(target=count)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert failures == []
    assert counted == list(range(1, len(counted) + 1))
    assert counted


@pytest.mark.long
def test_a_rolling_restart_is_nothing_to_clients(development: DevelopmentCluster) -> None:
    """`raftkv cluster restart --rolling` replaces each process, the leader's last, and no request of a client fails. The nodes are still
    those of `raftkv cluster start`, which stops them."""
    development.start()

    def processes() -> dict[str, int]:
        rows = json.loads(raftkv("cluster", "ps", "--data-dir", str(development.directory), "--json").stdout)
        return {row["name"]: row["pid"] for row in rows if row["alive"]}

    before = processes()
    with counting("raftkv://" + ",".join(f"127.0.0.1:{development.base_port + number}" for number in range(3))):
        result = raftkv("cluster", "restart", "--rolling", "--data-dir", str(development.directory))
    assert result.returncode == 0, result.stderr
    restarted = [line.split()[1].strip(";") for line in result.stdout.splitlines() if line.startswith("restarted")]
    assert sorted(restarted) == ["n1", "n2", "n3"]
    assert f"{restarted[-1]} transferred leadership" in result.stdout
    after = processes()
    assert after.keys() == before.keys()
    assert not set(after.values()) & set(before.values())
    assert raftkv("cluster", "restart", "--data-dir", str(development.directory)).returncode == 0
    assert not set(processes().values()) & set(after.values())
    earlier = development.directory.with_name("earlier")
    earlier.mkdir()
    listed = json.loads((development.directory / "cluster.json").read_text())
    (earlier / "cluster.json").write_text(json.dumps([{**node, "pid": 1} for node in listed]))
    refused = raftkv("cluster", "restart", "--data-dir", str(earlier))
    assert (refused.returncode, "another cluster using the same ports" in refused.stderr) == (1, True), refused.stderr
    assert development.stop() == 0


@pytest.mark.long
def test_nodes_do_not_outlive_the_command_that_started_them(development: DevelopmentCluster) -> None:
    """When `raftkv cluster start` is killed with SIGKILL its nodes end by themselves, and started again the cluster has its data."""
    development.start()
    with DirectConnection(development.address) as connection:
        connection.call("SET", "k", "v")
    rows = json.loads(raftkv("cluster", "ps", "--data-dir", str(development.directory), "--json").stdout)
    development.kill()
    ports = Ports.from_base(development.base_port, 3)
    with killed_on_failure([row["pid"] for row in rows]):
        wait_until("the ports of the nodes to be free", lambda: not ports.taken(), DEADLINE_SECONDS)
    development.start()  # each node has its data directory for itself
    with DirectConnection(development.address) as connection:
        assert connection.call("GET", "k") == b"v"
    assert development.stop() == 0


@pytest.mark.long
def test_nodes_of_a_demonstration_that_was_killed_stop_in_order(tmp_path: Path) -> None:
    """When `raftkv demo` is killed with SIGKILL its nodes log that they stopped, as their last words."""
    environment = {**os.environ, "TMPDIR": str(tmp_path)}
    command = [sys.executable, "-m", "raftkv_cli", "demo"]
    demonstration = subprocess.Popen(command, env=environment, stdout=subprocess.PIPE)
    try:
        assert demonstration.stdout is not None
        while b"is the leader" not in (line := demonstration.stdout.readline()):
            assert line, "the demonstration ended before a node led"
        logs = {log.stem: log for log in tmp_path.glob("raftkv-demo-*/*.log")}
        pids = [own_pid(name, log) for name, log in logs.items()]
    finally:
        demonstration.kill()
        demonstration.communicate()

    def last_words() -> list[str]:
        return [events(log)[-1]["event"] for log in logs.values()]

    with killed_on_failure(pids):
        wait_until("all nodes to stop", lambda: last_words() == ["node_stopped"] * 3, DEADLINE_SECONDS)


def events(log: Path) -> list[dict[str, str]]:
    """What a node has logged, in whole lines."""
    return [json.loads(line) for line in log.read_text().splitlines(keepends=True) if line.endswith("\n")]


def own_pid(name: str, log: Path) -> int:
    """The process of the node `name`, as it says itself."""
    [client] = wait_until(
        f"{name} to listen",
        lambda: [event["client"] for event in events(log) if event["event"] == "node_listening"],
        DEADLINE_SECONDS,
    )
    pid = Admin(client).status().node(name).pid
    assert pid is not None
    return pid


@contextmanager
def killed_on_failure(pids: list[int]) -> Iterator[None]:
    """If what is inside fails, the processes do not outlive the test."""
    try:
        yield
    except BaseException:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        raise


@pytest.mark.long
def test_status_is_the_same_wherever_it_is_asked(cluster: Cluster) -> None:
    """Each node names the same leader and members, and a node that was killed is unreachable."""
    cluster.wait_until_equal()
    asked = [json.loads(raftkv("status", "--server", cluster.address(name), "--json").stdout) for name in cluster.names]
    assert [[node["name"] for node in known["nodes"]] for known in asked] == [cluster.names] * 3
    assert len({(known["cluster"], known["leader"], known["term"]) for known in asked}) == 1
    assert {node["name"]: node["pid"] for node in asked[0]["nodes"]} == {
        name: cluster.process(name).pid for name in cluster.names
    }
    [follower, *_] = cluster.followers()
    cluster.kill(follower)
    leader = cluster.wait_for_leader()

    def unreachable() -> bool:
        status = cluster.status(leader)
        return status is not None and status.node(follower).role == "unreachable"

    cluster.wait(f"{follower} to be unreachable", unreachable)


@pytest.mark.long
def test_leader_transfer_changes_the_leader(cluster: Cluster) -> None:
    """`raftkv leader transfer --to` makes the named node lead; a name that is no member's is refused."""
    target = cluster.followers()[0]
    server = ",".join(map(cluster.address, cluster.names))
    assert raftkv("leader", "transfer", "--to", target, "--server", server).returncode == 0
    cluster.wait(f"{target} to lead", lambda: (status := cluster.status()) is not None and status.leader == target)
    refused = raftkv("leader", "transfer", "--to", "nobody", "--server", server)
    assert refused.returncode == 1
    assert "nobody" in refused.stderr


@pytest.mark.long
def test_the_log_of_a_stopped_node_can_be_inspected(cluster: Cluster) -> None:
    """`raftkv wal inspect` finds no problem in the log of a node that was stopped, and counts its entries."""
    for number in range(20):
        cluster.redis("n1").set(f"k{number}", number)
    assert cluster.nodes.stop() == dict.fromkeys(cluster.names, 0)
    done = raftkv("wal", "inspect", str(cluster.data_dir("n1")), "--json")
    assert done.returncode == 0, done.stdout
    report = json.loads(done.stdout)
    assert report["problem"] is None
    assert sum(segment["entries"] for segment in report["segments"]) >= 20
    assert raftkv("wal", "inspect", str(cluster.data_dir("n1").parent)).returncode == 2
