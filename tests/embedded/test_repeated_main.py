"""Nodes at the top of a script, which `multiprocessing` runs again in its fork server and its spawned children."""

import multiprocessing
import runpy
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from multiprocessing.reduction import ForkingPickler

import pytest

from raftkv import DirectoryInUse, InvalidRequest, InvalidSettings, Node, ReplicatedDict
from raftkv.embedded.host_checks import started_nodes
from raftkv.embedded.rerun import importing_module
from raftkv.storage.disk import LOCK_PATH, OsDisk
from tests.objects.conftest import node_at
from tests.waiting import run_program

pytestmark = pytest.mark.usefixtures("own_logging")

ADVICE = '__name__ == "__main__"'


@contextmanager
def importing_main():
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(multiprocessing.current_process(), "_inheriting", True, raising=False)
        yield


@pytest.mark.parametrize("shared", [False, True])
def test_a_second_node_does_not_restore_the_backup(tmp_path, shared):
    node = node_at(tmp_path / "data", backup_to=tmp_path, restore_if_empty=True, shared=shared)
    with importing_main(), pytest.raises(InvalidSettings, match=ADVICE):
        node.start()
    assert not any(tmp_path.iterdir())


@pytest.mark.long
def test_a_shared_node_that_has_restored_itself_is_attached(tmp_path):
    (tmp_path / "backups").mkdir()
    settings = {"backup_to": tmp_path / "backups", "restore_if_empty": True, "shared": True, "client": None}
    with node_at(tmp_path / "data", **settings) as first:
        first.client.set("key", "value")
        with importing_main(), node_at(tmp_path / "data", **settings) as second:
            assert second.client.get("key") == b"value"


@pytest.mark.long
def test_a_directory_in_use_is_explained(tmp_path, monkeypatch):
    monkeypatch.setattr(Node, "_lock_wait_s", 0.01)
    lock = OsDisk(tmp_path).lock(LOCK_PATH)
    with importing_main(), pytest.raises(DirectoryInUse, match=ADVICE):
        node_at(tmp_path).start()
    lock.release()


@pytest.mark.long
def test_a_second_ephemeral_node_works_but_gives_no_address():
    with importing_main():
        node = node_at(None).start()
    try:
        scratch = ReplicatedDict(node, "scratch")
        scratch["key"] = 1
        assert scratch["key"] == 1
        for leak in (
            lambda: node.url,
            lambda: ForkingPickler.dumps(scratch),
            lambda: ForkingPickler.dumps(ReplicatedDict(node.client, "d")),
        ):
            with pytest.raises(InvalidRequest, match=ADVICE):
                leak()
    finally:
        node.close()


@pytest.mark.long
def test_an_ephemeral_node_has_an_address_once_the_child_has_started_it_deliberately():
    with importing_main():
        node = Node(None)
    with pytest.raises(InvalidRequest, match=ADVICE):
        _ = node.url
    with node:
        assert node.url.startswith("raftkv+unix:")


def test_the_fixed_address_of_a_node_that_only_the_parent_starts_is_known():
    with importing_main():
        assert Node(None, client="127.0.0.1:7001").url.startswith("raftkv://127.0.0.1:7001")


@pytest.mark.long
def test_the_fork_server_never_takes_a_shared_node_over(tmp_path):
    """It prints each attempt at the lock. Its first finds the script's node, and no other may follow."""
    (tmp_path / "script.py").write_text("""
import multiprocessing, time, raftkv
from raftkv.storage.meeting_point import MeetingPoint
if __name__ != "__main__":
    try_lock = MeetingPoint.try_lock
    MeetingPoint.try_lock = lambda point: print("attempt", flush=True) or try_lock(point)
node = raftkv.Node("data", shared=True).start()
if __name__ == "__main__":
    child = multiprocessing.get_context("forkserver").Process()
    child.start()
    child.join()
    node.close()
    time.sleep(0.3)
""")
    assert run_program([sys.executable, "script.py"], cwd=tmp_path).stdout == "attempt\n"


@contextmanager
def in_a_child():
    """Give the marks of this process's nodes to an imagined parent."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(multiprocessing, "parent_process", object)
        for mark in started_nodes():
            patch.setitem(started_nodes(), mark, 0)
        yield


@pytest.mark.long
def test_a_child_restores_the_backup_of_its_parent_only_after_that_has_closed_its_node(tmp_path):
    backup, link = tmp_path / "backup", tmp_path / "link"
    backup.mkdir()
    link.symlink_to(backup)
    settings = {"backup_to": backup, "restore_if_empty": True}
    with node_at(None, **settings), in_a_child():
        for spelling in (backup, link, f"file://{backup}/", f"local://{link}"):
            with pytest.raises(InvalidSettings, match=ADVICE):
                node_at(None, **settings | {"backup_to": spelling}).start()
    with in_a_child(), node_at(None, **settings) as node:
        assert node.running


@pytest.mark.long
def test_a_child_that_imports_the_module_of_a_node_gets_no_address_but_may_start_its_own(request, tmp_path):
    (tmp_path / "store.py").write_text("import raftkv; node = raftkv.Node(None).start()")

    def import_store():
        module = runpy.run_path(str(tmp_path / "store.py"), run_name="store")
        request.addfinalizer(module["node"].close)
        return module["node"]

    def url_of_a_scratch_node():
        with Node(None) as scratch:
            return scratch.url

    assert import_store().url
    with in_a_child():
        with pytest.raises(InvalidRequest, match=ADVICE):
            _ = import_store().url
        # A real child's stack has no module below its function, but that of a pytest-xdist worker does.
        with ThreadPoolExecutor(1) as thread:
            assert thread.submit(url_of_a_scratch_node).result()


@pytest.mark.long
def test_a_child_may_import_the_module_of_a_node_that_is_closed_or_has_another_backup(tmp_path):
    def imported(**settings):
        module = {"__name__": "shop.tenant", "Node": Node, "settings": settings}
        exec("node = Node(None, **settings).start()", module)  # noqa: S102
        return closing(module["node"])

    with imported():
        pass
    (ours := tmp_path / "ours").mkdir()
    (theirs := tmp_path / "theirs").mkdir()
    with imported(backup_to=ours), in_a_child():
        for settings in {}, {"backup_to": theirs, "restore_if_empty": True}:
            with imported(**settings) as node:
                assert node.url
        with pytest.raises(InvalidSettings, match="after the parent has closed"):
            imported(backup_to=ours, restore_if_empty=True)


def test_a_forked_child_is_not_within_the_import_that_has_started_it():
    child = {"__name__": "multiprocessing.process", "ask": importing_module}
    exec("def _bootstrap(): return ask()", child)  # noqa: S102
    module = child | {"__name__": "app"}
    exec("found = ask(), _bootstrap()", module)  # noqa: S102
    assert module["found"] == ("app", None)
