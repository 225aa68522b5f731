"""After `Cluster.redirect`, nothing reaches the application's own cluster or directory, and each test starts empty."""

import asyncio
import multiprocessing
import pickle
import queue
import shutil
import threading
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress

import pytest

import raftkv
from raftkv.client import Dedicated
from raftkv.client.source import portable_of
from raftkv.client.url import parse_url
from raftkv.fs import FileSystem
from raftkv.net.loopback import HOST, Ports
from raftkv.testing import Cluster, ages, redirection
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.usefixtures("own_logging")


@pytest.fixture
def development():
    """The application's own cluster. The test fails unless its only key stays as it is."""
    with Cluster(1, password="own") as own:
        own.client.set("real", "data")
        yield own
        assert list(own.client.scan_iter()) == [b"real"]
        assert own.client.get("real") == b"data"
        assert raftkv.Tasks(own.client).list() == []


@pytest.fixture
def new_node(tmp_path):
    """Provide a function that creates a node of the application, always in the same directory."""
    ports, nodes = Ports.free(1), []

    def new_node(**options):
        addresses = {"client": f"{HOST}:{ports.client[0]}", "peer": f"{HOST}:{ports.peer[0]}"}
        nodes.append(raftkv.Node(tmp_path / "data", **addresses, **options))
        return nodes[-1]

    yield new_node
    for node in nodes:
        node.close()


def test_a_connected_client_and_its_objects_move_from_test_to_test(development):
    client = raftkv.connect(development.url, decode_responses=True)
    assert client.get("real") == "data"
    view, items, tasks = client.within(30), raftkv.ReplicatedDict(client, "items"), raftkv.Tasks(client)
    script, pipeline = client.register_script("return redis.call('INCR', 'calls')"), client.pipeline()
    assert not items

    @tasks.task
    def store(job: raftkv.Job) -> None:
        with raftkv.Lock(client, "items"):
            items.using(job.writes)["item"] = 1

    for _ in range(2):
        with Cluster(1) as cluster:
            cluster.redirect(client)
            assert view.dbsize() == 0
            store.enqueue()
            cluster.run_tasks(tasks)
            assert (script(), pipeline.incr("calls").execute(), view.get("calls")) == (1, [2], "2")
            assert raftkv.ReplicatedDict(cluster.client, "items") == {"item": 1}
            with portable_of(client).open() as unpickled:
                assert unpickled.get("calls") == b"2"
        for late in (client.flushall, items.clear, store.enqueue):
            with pytest.raises(raftkv.Unavailable, match="redirect"):
                late()


@pytest.mark.long
@pytest.mark.parametrize("options", [{}, {"password": "test", "tls": True}])
def test_every_client_of_the_same_address_follows(development, options):
    url = development.url
    tasks, by_url = raftkv.Tasks(url), raftkv.ReplicatedDict(url, "items")
    earlier, files = (
        raftkv.connect(url.replace("127.0.0.1", "localhost"), db=3),
        FileSystem(url, skip_instance_cache=True),
    )
    assert (len(by_url), earlier.dbsize()) == (0, 0)
    with Cluster(1, **options) as cluster:
        cluster.redirect(tasks)
        by_url["item"] = 1
        earlier.set("key", 3)
        files.pipe("/file", b"text")
        raftkv.connect(url).incr("later")
        asyncio.run(raftkv.aio.ReplicatedCounter(url, "later").add())
        dedicated = Dedicated(parse_url(url))
        assert dedicated.say(b"INCR", b"later") == 3
        dedicated.close()
        assert cluster.client.exists("items", "key") == 1
        assert raftkv.connect(cluster.url, db=3).get("key") == b"3"
        assert FileSystem(cluster.client).cat("/file") == b"text"
    assert raftkv.connect(url, db=3).dbsize() == 0


@pytest.mark.long
def test_a_client_of_a_member_that_the_url_leaves_out_follows():
    with Cluster(3) as development, Cluster(1) as cluster:
        first, last = (raftkv.connect(node.url.partition("?")[0]) for node in development.nodes[::2])
        first.set("real", "data")
        cluster.redirect(first)
        assert last.get("real") is None


@pytest.mark.long
def test_a_call_that_waits_in_the_background_takes_nothing_from_the_own_cluster(development):
    client, taken, stop = raftkv.connect(development.url), queue.SimpleQueue(), threading.Event()

    def consume():
        while not stop.is_set():
            with suppress(raftkv.RaftkvError):
                taken.put(client.blpop("jobs", timeout=DEADLINE_SECONDS))
                return

    consumer = threading.Thread(target=consume)
    consumer.start()
    try:
        wait_until("the consumer waits", lambda: b"blocked_clients:1" in development.client.info("clients"))
        with Cluster(1) as cluster:
            cluster.redirect(client)
            wait_until("it has left", lambda: b"blocked_clients:0" in development.client.info("clients"))
            development.client.rpush("jobs", "real")
            cluster.client.rpush("jobs", "test")
            assert taken.get(timeout=DEADLINE_SECONDS)[1] == b"test"
    finally:
        stop.set()
        consumer.join()
    assert development.client.lpop("jobs") == b"real"


@pytest.mark.long
def test_a_subscription_and_a_lock_of_the_own_cluster_end(development, cluster):
    client = raftkv.connect(development.url)
    subscription, lease = client.subscribe("news"), raftkv.Lease(client)
    lease.grant()
    cluster.redirect(client)
    with pytest.raises(raftkv.Unavailable, match="redirected"):
        subscription.get(0)
    with raftkv.Lease(cluster.client) as other:
        assert (other.id, lease.lost.is_set()) == (lease.id, True)
        lease.revoke()
        assert cluster.client.execute("RAFTKV.LEASE.TTL", other.id)


@pytest.mark.long
def test_an_asyncio_client_moves_while_its_loop_runs_and_is_reopened(development):
    client = raftkv.connect_async(development.url)
    tasks = raftkv.aio.Tasks(client)

    @tasks.task
    async def count() -> int:
        return await client.incr("real")

    async def test():
        async with client:
            with Cluster(1) as cluster:
                cluster.redirect(tasks)
                handle = await count.enqueue()
                await cluster.run_tasks_async(tasks)
                assert await handle.result(0) == 1
            with pytest.raises(raftkv.Unavailable):
                await client.flushall()

    async def main():
        assert await client.get("real") == b"data"
        await test()
        await test()

    asyncio.run(main())


def test_a_node_opens_nothing_until_the_program_starts_it_after_the_test(new_node, tmp_path):
    node = new_node(shared=True)
    items, by_url = raftkv.ReplicatedDict(node, "items"), raftkv.connect(node.url)
    with Cluster(1) as cluster:
        cluster.redirect(node)
        with node, new_node(shared=True) as second:
            items["item"] = 1
            assert by_url.exists("items") == second.client.exists("items") == cluster.client.exists("items") == 1
    assert list(tmp_path.iterdir()) == []
    with node:
        assert not items


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_a_node_that_was_started_at_import_runs_in_each_test(new_node, shared):
    replaced, node = new_node(shared=shared).start(), new_node(shared=shared).start()
    items, changes = raftkv.ReplicatedDict(replaced, "items"), queue.SimpleQueue()
    items["real"] = 1
    assert items["real"] == items["real"]  # from the cache
    missed = threading.Semaphore(0)
    with items.on_change(lambda change: changes.put(change.key), on_missed=missed.release):
        for name in ("first", "second"):
            with Cluster(1) as cluster:
                cluster.redirect(node)
                assert items.get("real") is None
                assert missed.acquire(timeout=DEADLINE_SECONDS)
                items[name] = 1
                assert raftkv.ReplicatedDict(cluster.client, "items") == {name: 1}
                assert changes.get(timeout=DEADLINE_SECONDS) == name
            with pytest.raises(raftkv.Unavailable):
                items.clear()
    with node:
        assert raftkv.ReplicatedDict(node, "items") == {"real": 1}


@pytest.mark.long
@pytest.mark.parametrize("shared", [False, True])
def test_the_client_of_a_node_that_was_started_at_import_moves_too(new_node, shared):
    node = new_node(shared=shared).start()
    client = node.client.reading("local")
    tasks = raftkv.Tasks(client)
    client.set("real", 1)
    assert client.get("real") == b"1"

    @tasks.task
    def count(job: raftkv.Job) -> None:
        job.writes.incr("real", 10)

    for _ in range(2):
        with Cluster(1) as cluster:
            cluster.redirect(tasks)
            count.enqueue()
            cluster.run_tasks(tasks)
            assert client.get("real") == node.client.get("real") == cluster.client.get("real") == b"10"
        with pytest.raises(raftkv.Unavailable):
            client.get("real")
    with node:
        assert node.client.get("real") == b"1"


@pytest.mark.long
def test_what_a_second_cluster_has_taken_returns_to_the_first(development, cluster, new_node, tmp_path):
    client, node = raftkv.connect(development.url), new_node()
    cluster.redirect(client, node)
    with Cluster(1) as second:
        second.redirect(client, node)
        client.set("count", 10)
    with node:
        assert [each.incr("count") for each in (client, node.client, raftkv.connect(development.url))] == [1, 2, 3]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_a_directory_can_be_redirected_before_the_import(new_node, tmp_path):
    with Cluster(1) as cluster:
        cluster.redirect(tmp_path / "data")
        node = new_node(shared=True).start()
        hits, client = raftkv.ReplicatedCounter(node, "hits"), node.client
        assert (hits.add(), client.incr("direct")) == (1, 1)
    with Cluster(1) as cluster:
        cluster.redirect(tmp_path / "data")
        assert (hits.add(), client.incr("direct")) == (1, 1)
    assert list(tmp_path.iterdir()) == []


@pytest.mark.long
def test_older_data_is_refused_while_a_redirected_directory_is_unused(new_node, tmp_path):
    with new_node() as node:
        node.client.set("real", "data")
    with Cluster(1) as cluster:
        cluster.redirect(tmp_path / "elsewhere")
        with pytest.raises(raftkv.InvalidRequest, match="elsewhere"):
            node.start()
        copy = shutil.copytree(tmp_path / "data", tmp_path / "copy")
        with raftkv.Node(copy, client=None, peer=str(node._settings.peer)) as copied:
            assert copied.client.get("real") == b"data"
        with raftkv.Node(tmp_path / "elsewhere"), node:
            assert node.client.get("real") == b"data"


@pytest.mark.long
def test_the_wrong_directory_is_not_redirected_while_a_node_runs_on_older_data(new_node, tmp_path, monkeypatch):
    node = new_node().start()
    with Cluster(1) as cluster:
        cluster.redirect(tmp_path / "unused")  # the tests have made the node's directory
        monkeypatch.setattr(redirection, "_imported_ns", ages.file_time_ns())
        with pytest.raises(raftkv.InvalidRequest, match="elsewhere"):
            cluster.redirect(tmp_path / "elsewhere")
        cluster.redirect(tmp_path / "elsewhere", tmp_path / "data")
        assert node.url.partition("?")[0] in cluster.url


@pytest.mark.long
def test_pickles_of_objects_that_were_made_from_a_url_name_the_test_cluster(development):
    """They are loaded without the redirection, as in a spawned process."""
    items, files = raftkv.ReplicatedDict(development.url, "items"), FileSystem(development.url)
    with Cluster(1) as cluster:
        cluster.redirect(development.url)
        pickled = pickle.dumps((items, files))
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(raftkv.support.hooks, "current", raftkv.support.hooks.Hooks())
            items_there, files_there = pickle.loads(pickled)  # noqa: S301 - made above
            items_there["item"] = 1
            files_there.pipe("/file", b"text")
        assert (items.copy(), files.cat("/file")) == ({"item": 1}, b"text")


def write_in_a_child(url, directory):
    with raftkv.connect(url) as client:
        client.set("child", "wrote")
    with pytest.raises(raftkv.InvalidRequest, match="parent process"):
        raftkv.Node(directory).start()


@pytest.mark.long
def test_a_child_that_is_not_forked_inherits_the_redirection(development, tmp_path):
    with Cluster(1) as cluster, ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        cluster.redirect(development.url, tmp_path / "data")
        pool.submit(write_in_a_child, development.url, tmp_path / "data").result(DEADLINE_SECONDS)
        assert cluster.client.get("child") == b"wrote"
    assert not (tmp_path / "data").exists()


def test_a_directory_that_is_given_as_text_is_refused_with_the_remedy(cluster):
    for text in ("data", "./data", "/var/lib/data"):
        with pytest.raises(raftkv.InvalidSettings, match=r"pathlib\.Path"):
            cluster.redirect(text)


@pytest.mark.long
def test_each_source_returns_to_the_first_cluster_whichever_a_test_takes(cluster, new_node, tmp_path):
    nodes = [new_node(), raftkv.Node(tmp_path / "other", client=None)]
    cluster.redirect(*nodes)
    for count, node in enumerate(nodes, 1):
        with Cluster(1) as second:
            second.redirect(node)
        with node:
            assert node.client.incr("count") == count


@pytest.mark.long
def test_a_directory_stays_refused_after_a_fixture_has_returned_it(cluster, raftkv_single_node, new_node, tmp_path):
    for each in (cluster, raftkv_single_node):
        each.redirect(tmp_path / "data")
    for each in (raftkv_single_node, cluster):
        each.close()
    with pytest.raises(raftkv.InvalidRequest, match="redirect"):
        new_node().start()


@pytest.mark.long
def test_a_node_outlives_the_first_node_of_the_test_cluster(new_node):
    node = new_node()
    with Cluster(3) as cluster:
        cluster.redirect(node)
        with node:
            items = raftkv.ReplicatedDict(node, "items").within(DEADLINE_SECONDS)
            items["before"] = 1
            cluster.kill(cluster.nodes[0])
            items["after"] = 2
            assert items == {"before": 1, "after": 2}


@pytest.mark.long
def test_a_refused_call_redirects_nothing(development, cluster, new_node):
    client = raftkv.connect(development.url)
    with new_node() as node:
        for source in (node, node.client, development.client, development.nodes[0]):
            with pytest.raises(raftkv.InvalidRequest):
                cluster.redirect(client, source)
    for source in ("localhost:1", "data", None, raftkv.ReplicatedDict(client, "items")):
        with pytest.raises(raftkv.InvalidSettings):
            cluster.redirect(client, source)
    with pytest.raises(raftkv.InvalidRequest, match="another cluster"):
        cluster.run_tasks(raftkv.Tasks(client))
    assert client.get("real") == b"data"


@pytest.mark.long
def test_redirecting_again_changes_nothing(development, cluster, new_node):
    client, node = raftkv.connect(development.url), new_node()
    cluster.redirect(client, node)
    with node, raftkv.Lock(client, "held") as lock:
        cluster.redirect(client, node, development.url, cluster.url, cluster.client, cluster.nodes[0])
        assert node.client.ping()
        assert not lock.lost.is_set()
