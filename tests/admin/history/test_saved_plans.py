"""A saved plan belongs to one cluster and one process, and gives a list each of its elements once."""

import tempfile
import tracemalloc

import pytest
from msgspec.structs import replace

from raftkv.admin.history import rewind
from raftkv.admin.history.fetch import Spool
from raftkv.admin.history.saved import open_plan
from raftkv.backup.history.protocol import Push
from raftkv.errors import InvalidRequest
from tests.admin.history.commands import run
from tests.admin.history.interruption import JOBS, interrupted
from tests.admin.history.values import content, execute, mistake
from tests.backup.restored_nodes import restored
from tests.objects.conftest import node_at

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

MANY = " ".join(map(str, range(47)))


def test_a_second_process_is_refused_while_the_first_runs(tmp_path):
    """With --resume or with the same command. It may look at the plan."""

    def start_others(position):
        [file] = tmp_path.glob("raftkv-rewind-*")
        run(node, "rewind", "--resume", file, "--yes", exit_code=1)
        run(node, "rewind", "--undo", position, "--yes", exit_code=1)
        run(node, "rewind", "--resume", file)

    with node_at(None) as node:
        run(node, "rewind", "--resume", interrupted(node, tmp_path, meanwhile=start_others), "--yes")
        assert content(node.client, "jobs") == JOBS


def test_another_cluster_refuses_the_plan(tmp_path):
    """The file stays for its own cluster."""
    with node_at(None) as node, node_at(None) as other:
        file = interrupted(node, tmp_path)
        run(other, "rewind", "--resume", file, "--yes", exit_code=1)
        assert other.client.dbsize() == 0
        run(node, "rewind", "--resume", file, "--yes")
        assert content(node.client, "jobs") == JOBS


@pytest.mark.parametrize("options", [(), ("--new-cluster",)])
def test_a_plan_resumes_after_a_restore(tmp_path, options):
    """Only a new cluster needs --other-cluster."""
    with node_at(tmp_path / "original") as node:
        resume = ["rewind", "--resume", interrupted(node, tmp_path), "--yes"]
        run(node, "backup", "create", tmp_path / "backup")
    with restored(tmp_path / "backup", tmp_path / "restored", *options) as successor:
        if options:
            assert "--other-cluster" in run(successor, *resume, exit_code=1)
            resume.append("--other-cluster")
        run(successor, *resume)
        assert content(successor.client, "jobs") == JOBS


@pytest.mark.parametrize("push", ["RPUSH", "LPUSH"])
@pytest.mark.parametrize("jobs", [JOBS, "a a a a a a"])
@pytest.mark.parametrize("is_sent", [True, False])
def test_pushes_at_both_ends_neither_double_nor_lose_a_step(tmp_path, push, jobs, is_sent):
    """The step is not marked, and may equal the one before it."""
    with node_at(None) as node:
        file = interrupted(node, tmp_path, jobs=jobs, push=push, is_sent=is_sent)
        execute(node.client, f"LPUSH jobs {MANY}; RPUSH jobs {MANY}")
        run(node, "rewind", "--resume", file, "--yes")
        assert [job for job in sorted(content(node.client, "jobs").split()) if job.isalpha()] == jobs.split()


def test_new_elements_that_equal_the_next_step_are_not_taken_for_it(tmp_path):
    with node_at(None) as node:
        file = interrupted(node, tmp_path)
        execute(node.client, "RPUSH jobs a b")
        run(node, "rewind", "--resume", file, "--yes")
        assert content(node.client, "jobs") == f"{JOBS} a b"


@pytest.mark.parametrize(
    ("method", "is_called", "pushes", "expected"),
    [
        ("flush", False, "RPUSH events click view buy", "view click view buy"),
        ("_send", True, "LPUSH events click; RPUSH events buy", "click view buy"),
    ],
)
def test_a_short_list_is_searched_only_if_it_was_begun(tmp_path, monkeypatch, method, is_called, pushes, expected):
    original = getattr(rewind.KeyWriter, method)

    def stop(*arguments):
        if is_called:
            original(*arguments)
        raise KeyboardInterrupt

    with node_at(None) as node:
        execute(node.client, "RPUSH events view")
        position = mistake(node, "DEL events")
        with monkeypatch.context() as patch:
            patch.setattr(tempfile, "tempdir", str(tmp_path))
            patch.setattr(rewind.KeyWriter, method, stop)
            run(node, "rewind", "--undo", position, "--yes", exit_code=3)
        execute(node.client, pushes)
        run(node, "rewind", "--resume", *tmp_path.glob("raftkv-rewind-*"), "--yes")
        assert content(node.client, "events") == expected


def test_a_stale_copy_of_a_plan_adds_nothing(tmp_path):
    """It lacks several marks, as a file may after a power failure."""
    with node_at(None) as node:
        file = interrupted(node, tmp_path)
        stale = file.read_bytes()
        for _ in range(2):
            file.write_bytes(stale)
            run(node, "rewind", "--resume", file, "--yes")
        assert content(node.client, "jobs") == JOBS


def test_a_plan_from_before_release_0_6_resumes(tmp_path):
    """It names no cluster, and counts no copies."""
    with node_at(None) as node:
        with open_plan(interrupted(node, tmp_path), writable=False) as plan, (tmp_path / "old").open("wb") as old:
            Spool(old).fill(replace(item, copies=None) if isinstance(item, Push) else item for item in plan)
        execute(node.client, "LPUSH jobs x")
        run(node, "rewind", "--resume", tmp_path / "old", "--yes")
        assert content(node.client, "jobs") == "a b x c d e f"


@pytest.mark.parametrize("head", [b"a file of another kind", (1).to_bytes(8) + (32 << 20).to_bytes(8)])
def test_a_wrong_file_is_refused_without_being_read(tmp_path, head):
    with (tmp_path / "wrong").open("wb") as file:
        file.write(head)
        file.truncate(64 << 20)
    tracemalloc.start()
    try:
        with pytest.raises(InvalidRequest), open_plan(tmp_path / "wrong", writable=False):
            pass
        assert tracemalloc.get_traced_memory()[1] < 8 << 20
    finally:
        tracemalloc.stop()
