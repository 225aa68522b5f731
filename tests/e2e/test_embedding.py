"""Embedded nodes in one cluster with standalone node processes."""

import re
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from threading import Event

import pytest

from raftkv import Node, ReplicatedDict
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.e2e.cluster import DEADLINE_SECONDS, Cluster
from tests.ports import free_base

ROOT = Path(__file__).resolve().parents[2]
THREADS = 4


@contextmanager
def mixed_cluster(directory: Path) -> Iterator[tuple[Cluster, Node]]:
    """n1 and n2 as processes, one of which leads, and n3 in this one, which hands over if it has come to lead."""
    cluster = Cluster(directory)
    with ExitStack() as stack:
        stack.push(cluster.__exit__)
        for name in ("n1", "n2"):
            cluster.start(name)
        spec = cluster.nodes.spec("n3")
        members = {one.name: one.peer for one in cluster.nodes.specs}
        node = Node(spec.data_dir, name="n3", client=spec.client, peer=spec.peer, cluster=members)
        node.start().close()
        cluster.wait_for_leader()
        yield cluster, stack.enter_context(node)


@pytest.mark.long
def test_a_program_goes_on_when_another_node_dies(tmp_path: Path, own_logging: None) -> None:
    """While the leader is killed, threads write and read on at the node of their program: no write fails, each is seen by the next read of
    the program, and all are at the other node. What the program has read it can read when it is alone."""
    with mixed_cluster(tmp_path) as (cluster, node):
        state = ReplicatedDict(node, "state").within(DEADLINE_SECONDS)
        killed = Event()

        def work(thread: int) -> int:
            written = after = 0
            while after < 20:
                after += killed.is_set()
                written += 1
                state[str(thread)] = written
                assert state[str(thread)] == written
            return written

        with ThreadPoolExecutor(THREADS) as pool:
            workers = [pool.submit(work, thread) for thread in range(THREADS)]
            cluster.wait("some writes", lambda: len(state) == THREADS or None)
            leader = cluster.wait_for_leader()
            cluster.kill(leader)
            killed.set()
            written = {str(thread): worker.result() for thread, worker in enumerate(workers)}
        assert state.copy(consistent=True) == written
        [other] = cluster.running()
        with cluster.redis(other) as client:
            assert client.hgetall("state") == {thread: str(count) for thread, count in written.items()}
        cluster.start(leader)
        cluster.wait_until_equal()
        cluster.kill("n1", "n2")
        assert state.copy() == written


@pytest.mark.long
def test_the_example_counts_on_when_a_server_is_killed(tmp_path: Path) -> None:
    """Three processes of examples/visits.py keep one count, which goes on after the death of one of them."""
    base = free_base()
    servers = [
        subprocess.Popen(
            [sys.executable, str(ROOT / "examples/visits.py"), str(number), str(base)],
            cwd=tmp_path,
            stdout=subprocess.PIPE,
        )
        for number in (1, 2, 3)
    ]

    def visit(number: int) -> str | None:
        try:
            with urllib.request.urlopen(
                f"http://127.0.0.1:{base + 199 + number}/tea", timeout=DEADLINE_SECONDS
            ) as answer:
                text: str = answer.read().decode()
                return text
        except OSError:
            return None

    try:
        for server in servers:
            assert server.stdout is not None
            assert server.stdout.readline().startswith(b"http://")
        assert visit(1) == "/tea was visited 1 times; there are 1 pages\n"
        assert visit(2) == "/tea was visited 2 times; there are 1 pages\n"
        servers[0].kill()
        assert (
            wait_until("a count after the death", lambda: visit(3), DEADLINE_SECONDS)
            == "/tea was visited 3 times; there are 1 pages\n"
        )
    finally:
        for server in servers:
            server.kill()
            server.communicate()


@pytest.mark.long
def test_the_order_book_trades_on_when_a_process_is_killed(tmp_path: Path) -> None:
    """Three processes of examples/order_book.py keep one book: each trades with what was ordered at the others, also after a death."""
    base = free_base()
    command = [sys.executable, str(ROOT / "examples/order_book.py")]
    traders = [
        subprocess.Popen(
            [*command, str(number), str(base)], cwd=tmp_path, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        for number in (1, 2, 3)
    ]

    def order(number: int, text: str) -> str:
        trader = traders[number]
        assert trader.stdin is not None
        assert trader.stdout is not None
        trader.stdin.write(f"{text}\n")
        trader.stdin.flush()
        return trader.stdout.readline()

    try:
        for trader in traders:
            assert trader.stdout is not None
            assert trader.stdout.readline() == "ready\n"
        assert order(0, "sell ann 10 101") == "[]\n"
        for mistyped in ("buy bob", "by bob 4 102", "buy bob four 102", "buy bob 0 102"):
            assert order(1, mistyped).startswith("write: buy or sell")
        assert order(1, "buy bob 4 102") == "[Order(who='ann', size=4, price=101)]\n"
        traders[0].kill()
        assert order(2, "buy cid 9 101") == "[Order(who='ann', size=6, price=101)]\n"
        assert order(1, "sell dan 1 99") == "[Order(who='cid', size=1, price=101)]\n"
    finally:
        for trader in traders:
            trader.kill()
            trader.communicate()


@pytest.mark.long
@pytest.mark.exhaustive
def test_the_order_book_is_the_same_whatever_is_ordered() -> None:
    """What the example says of `raftkv verify machine` holds where it says so."""
    command = [sys.executable, "-m", "raftkv", "verify", "machine", "order_book:OrderBook", "--sequences", "40"]
    ended = subprocess.run(
        command, cwd=ROOT / "examples", capture_output=True, text=True, timeout=3 * DEADLINE_SECONDS, check=False
    )
    assert ended.returncode == 0, ended.stdout + ended.stderr
    assert "no differences" in ended.stdout


@pytest.mark.parametrize("example", sorted((ROOT / "examples").glob("*.py")), ids=lambda path: path.name)
def test_examples_are_short(example: Path) -> None:
    """An example is read in a minute. In a collection of patterns, or a service with several features, each part is."""
    text = example.read_text(encoding="utf-8")
    for part in text.split("\n\n\n") if example.stem.endswith(("_patterns", "_service")) else [text]:
        assert len(part.splitlines()) < 80


@pytest.mark.long
def test_the_guides_three_programs_survive_a_kill(tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/embedding.md").read_text(encoding="utf-8")
    [program] = re.findall(r"```python3\n(.*?)```", guide, re.DOTALL)
    for number, port in enumerate(Ports.free(3).peer, 1):
        program = program.replace(f":710{number}", f":{port}")

    def start(name: str) -> subprocess.Popen[bytes]:
        with (tmp_path / name).open("w") as output:
            process = stack.enter_context(
                subprocess.Popen([sys.executable, "-c", program, name], cwd=tmp_path, stdout=output)
            )
        stack.callback(process.kill)
        return process

    def ticks(of: str, seen_by: str) -> int:
        return max(map(int, re.findall(rf"'{of}': (\d+)", (tmp_path / seen_by).read_text())), default=0)

    with ExitStack() as stack:
        first, _, _ = map(start, ("n1", "n2", "n3"))
        wait_until("a tick", lambda: ticks("n1", seen_by="n2"), DEADLINE_SECONDS)
        first.kill()
        first.wait()
        later = ticks("n3", seen_by="n3") + 2
        wait_until("ticks after the kill", lambda: ticks("n3", seen_by="n2") >= later, DEADLINE_SECONDS)
        start("n1")
        wait_until("the restarted program", lambda: ticks("n3", seen_by="n1") >= later, DEADLINE_SECONDS)


@pytest.mark.long
def test_the_guides_autoscaled_program_leaves_the_cluster_at_sigterm(tmp_path: Path) -> None:
    guide = (ROOT / "docs/guides/without-a-disk.md").read_text(encoding="utf-8")
    [recipe] = [block for block in re.findall(r"```py\n(.*?)```", guide, re.DOTALL) if "name=hostname" in block]
    lasting, own = Ports.free(2).peer
    program = f"""
import signal, sys, time, raftkv
hostname, ip, secret = "web1", "{HOST}", None
def serve(settings):
    print("serving", flush=True)
    time.sleep({DEADLINE_SECONDS})
{recipe.replace("10.0.0.1:7101", f"{HOST}:{lasting}").replace(":7101", f":{own}")}
"""
    with Node(tmp_path, client=None, peer=f"{HOST}:{lasting}") as node:
        with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as process:
            assert (process.stdout.readline(), len(node.status().nodes)) == ("serving\n", 2)
            process.terminate()
        wait_until("the standby to leave", lambda: len(node.status().nodes) == 1, DEADLINE_SECONDS)
