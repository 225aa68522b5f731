"""The embedded node: startup, startup errors and shutdown."""

import _thread
import asyncio
import contextlib
import inspect
import logging
import os
import re
import signal
import socket
import stat
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import raftkv
from raftkv import Node, ReplicatedCounter, ReplicatedDict, ReplicatedQueue
from raftkv.raft.types import HardState
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import load_identity
from raftkv.storage.wal.wal import LOCK_PATH, LogWrite, Wal
from raftkv.storage.wal.writer import WalWriter
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.objects.conftest import MakeNode
from tests.objects.programs import DEADLINE_SECONDS, run_program


@pytest.mark.long
def test_the_state_outlives_the_node(make_node: MakeNode) -> None:
    """What was written is there when the node runs again, in the same object or another, and objects find it by themselves."""
    node = make_node()
    settings = ReplicatedDict(node, "settings")
    with node:
        settings["colour"] = "blue"
    with node:
        assert settings["colour"] == "blue"
    with make_node() as other:
        assert ReplicatedDict(other, "settings") == {"colour": "blue"}


@pytest.mark.long
def test_first_write_of_a_node_keeps_its_full_ttl(make_node: MakeNode) -> None:
    """The first entry has the time of this machine, so no later one jumps ahead of it."""
    with make_node() as node:
        node.client.set("first", "write", ex=100)
        began_s = time.monotonic()
        while time.monotonic() - began_s < 0.3:  # three heartbeats, at which clocks are compared
            node.client.set("later", "write")
        assert node.client.ttl("first") > 90


@pytest.mark.long
def test_objects_raise_when_their_node_is_not_running(make_node: MakeNode) -> None:
    """Before the start and after the end, objects raise at once, and say what to do."""
    node = make_node()
    settings = ReplicatedDict(node, "settings")
    with pytest.raises(raftkv.Unavailable, match=r"start\(\)"):
        len(settings)
    with node:
        with pytest.raises(raftkv.InvalidRequest, match="already"):
            node.start()
        assert len(settings) == 0
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        settings["colour"] = "blue"
    assert repr(settings).startswith("ReplicatedDict('settings', <Unavailable: ")
    node.close()


@pytest.mark.long
def test_a_client_does_not_follow_an_address_into_another_cluster(make_node: MakeNode) -> None:
    """Another cluster has a node where its own was: the client reads and writes nothing there, and goes on when its own is back."""
    node = make_node()
    address = node.url.removeprefix("raftkv://").partition("?")[0]
    with raftkv.connect(f"raftkv://{address}", timeout=30) as client:
        with node:
            assert client.set("balance", 100)
        with make_node("other", client=address) as other:
            with pytest.raises(raftkv.Unavailable, match="the client belongs to the cluster"):
                client.within(0.5).get("balance")
            with pytest.raises(raftkv.Unavailable, match="the client belongs to the cluster"):
                client.within(0.5).set("balance", 1)
            assert other.client.get("balance") is None
        with node:
            assert client.get("balance") == b"100"


@pytest.mark.long
def test_a_directory_is_for_one_node(make_node: MakeNode) -> None:
    """Another node on the same directory, or another's directory, is refused; the directory is free again after each failure."""
    with make_node(), pytest.raises(raftkv.DirectoryInUse, match="shared=True"):
        make_node(timeout=0.3).start()
    with pytest.raises(raftkv.InvalidSettings, match="belongs to node n1"):
        make_node(name="other").start()
    with make_node() as node:
        assert ReplicatedCounter(node, "starts").add() == 1


@pytest.mark.long
@pytest.mark.skipif(sys.platform == "win32", reason="access is inherited there")
def test_nobody_else_can_read_what_a_node_keeps(make_node: MakeNode, tmp_path: Path) -> None:
    """A directory that the node makes is its user's alone. One that an operator has made keeps its mode, and what is in it is private."""
    (tmp_path / "given").mkdir()
    (tmp_path / "given").chmod(0o755)
    for name, mode in (("data", 0o700), ("given", 0o755)):
        directory = tmp_path / name
        with make_node(name) as node:
            node.client.set("balance", 100)
            assert stat.S_IMODE(directory.stat().st_mode) == mode
            assert {path.name for path in directory.iterdir()} >= {"wal", "state", LOCK_PATH}
            assert [path.name for path in directory.iterdir() if path.stat().st_mode & 0o077] == []


@pytest.mark.long
@pytest.mark.parametrize("name", ["wal", "state"])
def test_a_part_of_a_directory_is_nowhere_else(make_node: MakeNode, tmp_path: Path, name: str) -> None:
    """A directory's lock does not protect the target of a symbolic link, which a copy of the directory would share."""
    make_node().start().close()
    (tmp_path / "data" / name).rename(tmp_path / "elsewhere")
    (tmp_path / "data" / name).symlink_to(tmp_path / "elsewhere")
    with pytest.raises(raftkv.InvalidSettings, match=f"{name} is a symbolic link"):
        make_node().start()
    (tmp_path / "linked").symlink_to(tmp_path / "data")
    (tmp_path / "data" / name).unlink()
    (tmp_path / "elsewhere").rename(tmp_path / "data" / name)
    make_node("linked").start()


@pytest.mark.long
def test_an_address_in_use_is_named(make_node: MakeNode) -> None:
    """The error has the port; when it is free the node starts."""
    with make_node("first") as first:
        taken = first.url.removeprefix("raftkv://").partition("?")[0]
        second = make_node("second", client=taken)
        with pytest.raises(raftkv.InvalidSettings, match=taken.partition(":")[2]):
            second.start()
    with second:
        assert second.client.ping()


@pytest.mark.long
def test_a_node_may_take_nobody_from_outside(make_node: MakeNode) -> None:
    """Without a client port, the program can still read and write, and outside clients cannot connect."""
    node = make_node(client=None)
    with node:
        ReplicatedDict(node, "settings")["colour"] = "blue"
        with pytest.raises(raftkv.Unavailable), raftkv.connect(node.url, timeout=0.2) as client:
            client.ping()
    with pytest.raises(raftkv.Unavailable):
        _ = node.client
    with node:
        assert ReplicatedDict(node, "settings") == {"colour": "blue"}


@pytest.mark.long
def test_nodes_may_be_started_one_after_the_other(make_node: MakeNode) -> None:
    """A caller that does not wait for a majority can start a whole cluster in one thread; it serves when all are there."""
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(3).peer, 1)}
    first, *_ = [
        make_node(name, name=name, client=None, peer=peer, cluster=members).start(serving=False)
        for name, peer in members.items()
    ]
    assert first.client.within(DEADLINE_SECONDS).set("colour", "blue")


@pytest.mark.long
def test_without_a_majority_the_start_ends(make_node: MakeNode) -> None:
    """A node whose cluster is not there says so when its time is over, and runs no more."""
    ports = Ports.free(3)
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(ports.peer, 1)}
    node = make_node(peer=members["n1"], cluster=members, timeout=1.0)
    with pytest.raises(raftkv.Unavailable, match=r"has no leader.*a majority of the voters"):
        node.start()
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        _ = node.client


@pytest.mark.long
@pytest.mark.parametrize("setting", ["client", "peer"])
def test_an_address_in_use_is_named_with_its_setting(make_node: MakeNode, node: Node, setting: str) -> None:
    """The error says which argument to change, and when it is changed the same directory does."""
    taken = getattr(node._settings, setting)
    with pytest.raises(raftkv.CannotListen, match=f"^{setting} {taken} is in use: choose another") as refused:
        make_node(**{setting: str(taken)}).start()
    assert refused.value.__cause__ is None, "there is no more to tell"
    with make_node() as another:
        ReplicatedDict(another, "settings")["colour"] = "blue"


@pytest.mark.long
@pytest.mark.parametrize("setting", ["client", "peer"])
def test_a_directory_is_nobodys_until_the_addresses_are_free(make_node: MakeNode, node: Node, setting: str) -> None:
    """A program that began a second node with the settings of the first, its addresses and its name, may correct both."""
    with pytest.raises(raftkv.CannotListen):
        make_node(name="n1", **{setting: str(getattr(node._settings, setting))}).start()
    with make_node(name="n2") as another:
        ReplicatedDict(another, "settings")["colour"] = "blue"


def test_a_node_does_not_settle_among_the_files_of_others(make_node: MakeNode, tmp_path: Path) -> None:
    """A directory with other files is refused and left as it is; what systems put into every directory does not count."""
    place = tmp_path / "data"
    (place / "lost+found").mkdir(parents=True)
    (place / ".hidden").touch()
    (place / "README.md").touch()
    with pytest.raises(raftkv.InvalidSettings, match=r"README\.md"):
        make_node().start()
    assert sorted(path.name for path in place.iterdir()) == [".hidden", "README.md", "lost+found"]
    (place / "README.md").unlink()
    with make_node():
        pass


@pytest.mark.long
def test_a_mistake_in_the_initial_members_can_be_corrected(make_node: MakeNode) -> None:
    """A corrected address applies until the cluster has formed. After that, the initial members are ignored."""
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(2).peer, 1)}
    wrong = {**members, "n2": f"{HOST}:1"}
    make_node("n1", peer=members["n1"], cluster=wrong).start(serving=False).close()
    first = make_node("n1", peer=members["n1"], cluster=members).start(serving=False)
    second = make_node("n2", name="n2", peer=members["n2"], cluster=members).start()
    ReplicatedDict(second, "settings")["colour"] = "blue"
    first.close()
    again = make_node("n1", peer=members["n1"], cluster=wrong).start()
    assert ReplicatedDict(again, "settings") == {"colour": "blue"}


@pytest.mark.long
def test_a_node_that_has_voted_keeps_its_initial_members(make_node: MakeNode, tmp_path: Path) -> None:
    """A promise counts in the cluster that it was given to, also when the log holds nothing yet."""
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(Ports.free(2).peer, 1)}
    make_node(peer=members["n1"], cluster=members).start(serving=False).close()
    disk = OsDisk(tmp_path / "data")
    wal = Wal.open(disk, WAL_SETTINGS)
    wal.write([LogWrite(0, HardState(1, "n2"))])
    wal.close()
    before = load_identity(disk)
    make_node(peer=members["n1"], cluster={**members, "n2": f"{HOST}:1"}).start(serving=False).close()
    assert load_identity(disk) == before


def test_a_cluster_to_join_that_is_not_there_is_named(make_node: MakeNode) -> None:
    nobody = f"{HOST}:{Ports.free(1).peer[0]}"
    with pytest.raises(raftkv.Unavailable, match=nobody):
        make_node(join=nobody, timeout=0.5).start()


@pytest.mark.long
def test_a_node_joins_and_may_be_removed(make_node: MakeNode) -> None:
    """A node that joins has the state when it has started; one that is removed says so to its program."""
    port = Ports.free(1).peer[0]
    with (
        make_node("first", peer=f"{HOST}:{port}", grows=True) as first,
        make_node("second", name="n2", join=f"{HOST}:{port}") as second,
    ):
        ReplicatedDict(first, "settings")["colour"] = "blue"
        settings = ReplicatedDict(second, "settings")
        assert settings.get("colour", consistent=True) == "blue"
        address = first.url.removeprefix("raftkv://").partition("?")[0]
        command = [sys.executable, "-m", "raftkv_cli", "member", "remove", "n2", "--server", address]
        subprocess.run(command, stdout=subprocess.DEVNULL, timeout=60, check=True)
        assert second._run is not None
        second._run._thread.join(DEADLINE_SECONDS)
        with pytest.raises(raftkv.Unavailable, match="removed"):
            settings["colour"] = "red"
        assert ReplicatedDict(first, "settings") == {"colour": "blue"}


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ({"name": "a b"}, "name"),
        ({"client": "7001"}, "HOST:PORT"),
        ({"client": "0.0.0.0:7001"}, "advertise_client"),
        ({"cluster": {"n2": "127.0.0.1:1"}}, "cluster"),
        ({"election_timeout_ms": 5}, "election_timeout_ms is 5"),
        ({"unheard_of": 5}, "unheard_of"),
        ({"max_entry_bytes": 5}, "max_entry_bytes"),
        ({"timeout": 0}, "timeout"),
        ({"secret": b"short"}, "^secret holds fewer"),
        ({"secret": "a text, which would fail when another node comes"}, "^secret has type str"),
    ],
)
def test_settings_are_checked_at_once(settings: dict[str, Any], named: str, tmp_path: Path) -> None:
    """A setting that cannot be used is refused before anything is opened, by the name that it has in Python."""
    with pytest.raises(raftkv.InvalidSettings, match=named) as refused:
        Node(tmp_path / "data", **settings)
    assert "--" not in str(refused.value)
    assert not (tmp_path / "data").exists()


@pytest.mark.parametrize("name", [name for name in inspect.signature(Node).parameters if name != "settings"])
def test_every_argument_refuses_a_wrong_type(name, tmp_path):
    """The checks follow from the signature, so an annotation that they do not know must not go unchecked."""
    with pytest.raises(raftkv.InvalidSettings, match=f"^{name} "):
        Node(**{"data_dir": tmp_path / "data", name: object()})


@pytest.mark.long
def test_asyncio_goes_on_meanwhile(make_node: MakeNode) -> None:
    """A node starts and ends without holding up the event loop, and serves its tasks by a client of theirs."""

    async def main() -> None:
        turns = 0

        async def turn() -> None:
            nonlocal turns
            while True:
                turns += 1
                await asyncio.sleep(0)

        turning = asyncio.create_task(turn())
        async with make_node() as node, raftkv.connect_async(node.url) as client:
            assert turns > 10
            await asyncio.gather(*(client.incr("sum") for _ in range(50)))
            assert await asyncio.to_thread(ReplicatedCounter(node, "sum").get) == 50
        turning.cancel()

    asyncio.run(main())


@pytest.mark.long
def test_a_start_that_is_cancelled_leaves_no_node(make_node: MakeNode) -> None:
    """A task that gives up while its node waits for a cluster ends the node, whose directory is free then."""
    node = make_node(
        cluster={"n1": f"{HOST}:1", "n2": f"{HOST}:2"},
        peer=f"{HOST}:{Ports.free(1).peer[0]}",
        advertise_peer=f"{HOST}:1",
    )

    async def main() -> None:
        async with asyncio.timeout(1.0), node:
            pytest.fail("there is no n2")

    with pytest.raises(TimeoutError):
        asyncio.run(main())
    with pytest.raises(raftkv.Unavailable, match="is not running"):
        _ = node.client


def test_a_node_needs_real_threads(make_node: MakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Where gevent has put others in their place, the program would hang for ever, whatever time it gives the start."""
    start = _thread.start_new_thread

    def as_a_debugger_does(*given: Any) -> int:
        return start(*given)

    def as_gevent_does(*given: Any) -> int:
        return 0

    as_gevent_does.__module__ = "gevent.thread"
    monkeypatch.setattr(_thread, "start_new_thread", as_gevent_does)
    with pytest.raises(raftkv.InvalidSettings, match="gevent"):
        make_node().start()
    monkeypatch.setattr(_thread, "start_new_thread", as_a_debugger_does)
    make_node().start()


def test_signals_and_output_stay_with_the_program(
    make_node: MakeNode, capfd: pytest.CaptureFixture[str], caplog: pytest.LogCaptureFixture
) -> None:
    """A node in a program handles no signal, and writes nothing to its output: what it logs is for the program's own loggers."""
    caplog.set_level(logging.INFO, "raftkv")
    before = [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)]
    with make_node() as node:
        assert [signal.getsignal(number) for number in (signal.SIGINT, signal.SIGTERM)] == before
        ReplicatedDict(node, "settings")["colour"] = "blue"
    assert capfd.readouterr() == ("", "")
    assert "event=node_listening" in caplog.text


ENDS = """
import logging, sys
from raftkv import Node, ReplicatedCounter
logging.basicConfig(level=logging.INFO, format="%(message)s")
node = Node(sys.argv[1], client=sys.argv[2], peer=sys.argv[3], election_timeout_ms=200).start()
sys.stdout.write(str(ReplicatedCounter(node, "runs").add()))
"""


@pytest.mark.long
def test_an_unclosed_node_shuts_down_gracefully_at_exit(tmp_path: Path) -> None:
    """The interpreter ends the node before it ends itself: it comes to its end, with its state on disk and its log sealed."""
    for run in ("1", "2"):
        code, output, events = run_program(ENDS, tmp_path)
        assert (code, output) == (0, run)
        assert events.endswith("event=node_stopped node=n1\n")
    opened = re.search(r"event=node_opened node=n1 applied=(\d+) last=(\d+)", events)
    assert opened is not None
    assert int(opened[1]) == int(opened[2]) > 0, "the state was not flushed"
    assert len([*(tmp_path / "wal").glob("*.log")]) == 1, (
        "the log was not sealed: then its end is written again, in a new segment"
    )


@pytest.mark.long
@pytest.mark.parametrize("fails", [False, True])
def test_a_waiting_call_fails_when_the_node_stops(make_node: MakeNode, fails: bool) -> None:
    """A thread that waits for something gets its error when the node is closed, or fails, and not when its time is over."""
    errors: list[raftkv.RaftkvError] = []
    with make_node() as node:
        jobs = ReplicatedQueue(node, "jobs")

        def wait() -> None:
            try:
                jobs.get(timeout=3600)
            except raftkv.RaftkvError as error:
                errors.append(error)

        waiting = threading.Thread(target=wait, daemon=True)
        waiting.start()
        while b"blocked_clients:0" in node.client.info("clients"):
            assert waiting.is_alive()
        if fails:
            assert node._run is not None
            node._run._loop.call_soon_threadsafe(
                node._run._server._runtime.fail, raftkv.StorageError("the disk is gone")
            )
        else:
            node.close()
        waiting.join(DEADLINE_SECONDS)
    [error] = errors
    assert ("the disk is gone" if fails else "it was closed") in str(error)
    assert fails or isinstance(error, raftkv.Unavailable)


@pytest.mark.long
@pytest.mark.parametrize("fails", [False, True])
def test_subscriptions_end_with_the_node(make_node: MakeNode, fails: bool) -> None:
    """Iterators in threads and tasks end when the node is closed, and raise if it has failed."""
    errors: list[str] = []
    listening = threading.Semaphore(0)

    def listen(node: Node) -> None:
        subscription = node.client.subscribe("c")
        listening.release()
        try:
            assert list(subscription) == []
        except raftkv.Unavailable as error:
            errors.append(str(error))

    async def listen_too(node: Node) -> None:
        async with node.async_client.subscribe("c") as subscription:
            listening.release()
            try:
                assert [event async for event in subscription] == []
            except raftkv.Unavailable as error:
                errors.append(str(error))

    with make_node() as node:
        threads = [
            threading.Thread(target=listen, args=(node,), daemon=True),
            threading.Thread(target=lambda: asyncio.run(listen_too(node)), daemon=True),
        ]
        for thread in threads:
            thread.start()
            assert listening.acquire(timeout=DEADLINE_SECONDS)
        if fails:
            assert node._run is not None
            node._run._loop.call_soon_threadsafe(
                node._run._server._runtime.fail, raftkv.StorageError("the disk is gone")
            )
        else:
            node.close()
        for thread in threads:
            thread.join(DEADLINE_SECONDS)
            assert not thread.is_alive()
    assert ["the disk is gone" in error for error in errors] == [True, True] * fails


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork")
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_process_has_no_node(make_node: MakeNode) -> None:
    """The child gets an error, and may close what it inherited without harming the parent's node."""
    with make_node() as node:
        counter = ReplicatedCounter(node, "sum")
        counter.add()
        child = os.fork()
        if child == 0:
            code = 1
            try:
                counter.add()
            except raftkv.InvalidRequest as error:
                node.close()
                code = 0 if "fork" in str(error) else 2
            finally:
                os._exit(code)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        assert counter.add() == 2


FORKS = """
import os, sys, time
from raftkv import Node, ReplicatedCounter
node = Node(sys.argv[1], client=sys.argv[2], peer=sys.argv[3], election_timeout_ms=200).start()
ReplicatedCounter(node, "runs").add()
os.write(1, b"serving\\n")
os.read(0, 1)
child = os.fork()
if child == 0:
    os.read(0, 1)
    os._exit(0)
os.write(1, b"%d\\n" % child)
os.waitpid(child, 0)
"""


LEAVES = """
import os, sys, warnings
from raftkv import Node
warnings.simplefilter("ignore")  # Python 3.12 and newer warn of every fork beside threads
node = Node(sys.argv[1], client=sys.argv[2], peer=sys.argv[3], election_timeout_ms=200).start()
child = os.fork()
if child == 0:
    del node
    sys.exit(7)
sys.stdout.write(str(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])))
"""


@pytest.mark.long
@pytest.mark.skipif(sys.platform != "linux", reason="only there a forked process can leave RocksDB as it is")
def test_a_forked_process_ends_as_it_wants(tmp_path: Path) -> None:
    """It neither waits for the threads of its parent's database nor crashes, and its exit code is its own."""
    assert run_program(LEAVES, tmp_path) == (0, "7", "")


@pytest.mark.long
@pytest.mark.skipif(not hasattr(os, "fork"), reason="there is no fork")
def test_a_forked_process_does_not_outlive_the_node(make_node: MakeNode, tmp_path: Path) -> None:
    """A child that goes on when the program has been killed keeps neither its directory, nor its port, nor its connections."""
    ports = Ports.free(1)
    client, peer = f"{HOST}:{ports.client[0]}", f"{HOST}:{ports.peer[0]}"
    command = [sys.executable, "-c", FORKS, str(tmp_path / "data"), client, peer]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0) as program:
        assert program.stdout is not None
        assert program.stdin is not None
        assert program.stdout.readline() == b"serving\n"
        with socket.create_connection((HOST, ports.client[0]), timeout=DEADLINE_SECONDS) as connection:
            connection.sendall(b"PING\r\n")
            assert connection.recv(100) == b"+PONG\r\n"
            program.stdin.write(b"x")
            child = int(program.stdout.readline())
            program.kill()
            assert connection.recv(1) == b""
        with make_node(client=client, peer=peer) as node:
            os.kill(child, 0)  # it is there yet
            assert ReplicatedCounter(node, "runs").add() == 2
        program.stdin.close()


def test_a_node_that_has_failed_says_why(make_node: MakeNode) -> None:
    """When the node cannot go on, what the program wants of it is refused with the reason, at once; and so is
    another start in the same process."""
    node = make_node()
    with node:
        assert node._run is not None
        server = node._run._server
        node._run._loop.call_soon_threadsafe(server._runtime.fail, raftkv.StorageError("the disk is gone"))
        node._run._thread.join(DEADLINE_SECONDS)
        with pytest.raises(raftkv.Unavailable, match="the disk is gone"):
            ReplicatedCounter(node, "sum").add()
    with pytest.raises(raftkv.Unavailable, match="restart the program"):
        node.start()


@pytest.mark.long
def test_a_graceful_shutdown_is_not_reported_as_removal(make_node: MakeNode) -> None:
    node = make_node().start()
    node._live_run().end()
    with pytest.raises(raftkv.Unavailable, match="it was closed"):
        _ = node.client


@pytest.mark.long
def test_the_client_of_a_node_says_why_it_asks_no_more(make_node: MakeNode) -> None:
    """A program may keep it, and has not closed it itself."""
    with make_node() as node:
        client = node.client

        async def ask() -> None:
            own = node.async_client
            await asyncio.to_thread(node.close)
            await own.get("colour")

        with pytest.raises(raftkv.Unavailable, match="the node n1 is not running"):
            asyncio.run(ask())
    with pytest.raises(raftkv.Unavailable, match="the node n1 is not running"):
        client.get("colour")


def test_waiting_for_a_closed_node_raises(make_node: MakeNode) -> None:
    """It was not removed from its cluster, which would be worse."""
    ports = Ports.free(2)
    members = {f"n{number}": f"{HOST}:{port}" for number, port in enumerate(ports.peer, 1)}
    node = make_node(peer=members["n1"], cluster=members).start(serving=False)
    with ThreadPoolExecutor(1) as other:
        waiting = other.submit(node.wait, 60)
        node.close()
        with pytest.raises(raftkv.Unavailable, match=r"is not running(: it was closed)?$"):
            waiting.result(DEADLINE_SECONDS)


@pytest.mark.long
def test_a_log_without_space_may_say_so_before_the_node_is_whole(
    make_node: MakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its thread finds out at once, while the other parts are still being made. The node starts, and takes writes when there is space."""

    class Early(WalWriter):
        def __init__(self, wal: Wal, on_persisted: Any, on_error: Any, on_full: Callable[[bool], None]) -> None:
            on_full(True)
            on_full(False)
            super().__init__(wal, on_persisted, on_error, on_full)

    monkeypatch.setattr("raftkv.server.wiring.WalWriter", Early)
    with make_node() as node:
        assert ReplicatedCounter(node, "runs").add() == 1


@pytest.mark.long
def test_a_node_keeps_its_directory_until_its_last_work_there_has_ended(make_node: MakeNode, tmp_path: Path) -> None:
    """The directory stays locked until a snapshot installation has finished, even after the log is closed."""
    held: list[bool] = []
    began = threading.Event()

    def work() -> None:
        began.set()
        server._io.wal_writer._thread.join(DEADLINE_SECONDS)  # which the end of the node brings about
        try:
            OsDisk(tmp_path / "data").lock(LOCK_PATH).release()
        except raftkv.DirectoryInUse:
            held.append(True)

    with make_node() as node:
        server = node._live_run()._server
        server._runtime.background(work, lambda result: None)
        assert began.wait(DEADLINE_SECONDS)  # closing drops work that is still queued
    assert held == [True]
    with node:
        pass


@pytest.mark.long
def test_a_hung_disk_keeps_the_directory_locked_but_does_not_block_close(
    make_node: MakeNode, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """To close a node takes a bounded time. It can be started again when what hung has come to its end."""
    monkeypatch.setattr("raftkv.server.server.CLOSE_STORAGE_SECONDS", 0.1)
    began, answers = threading.Event(), threading.Event()
    with make_node() as node:
        node._live_run()._server._runtime.background(lambda: began.set() or answers.wait(), lambda result: None)
        assert began.wait(DEADLINE_SECONDS)  # closing drops work that is still queued
    assert "disk_hangs" in caplog.text
    with pytest.raises(raftkv.DirectoryInUse, match="a running node in this process"):
        make_node(timeout=0.3).start()
    answers.set()
    with node:
        pass


@pytest.mark.long
def test_a_long_read_does_not_keep_the_directory(make_node: MakeNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """A read may take a minute in its thread. A caller that closes the node gives it up, and can open the directory at once."""
    monkeypatch.setattr("raftkv.node.shutdown.DRAIN_TIMEOUT_MS", 100)

    def read() -> None:
        with contextlib.suppress(raftkv.RaftkvError):
            client.execute("SINTER", *["numbers"] * 1000)

    with make_node() as node:
        client = node.client.within(60)
        client.execute("SADD", "numbers", *range(20_000))
        reader = threading.Thread(target=read)
        reader.start()
        while not node._live_run()._server._node.replica.background_reads._views:
            reader.join(0.001)
        began_s = time.monotonic()
    assert time.monotonic() - began_s < DEADLINE_SECONDS
    reader.join(DEADLINE_SECONDS)
    with node:
        assert node.client.execute("SCARD", "numbers") == 20_000
