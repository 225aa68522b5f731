"""The history and the undo of transactions over objects, and how the command line shows a dict's keys."""

import json
from uuid import UUID

import pytest

from raftkv import ReplicatedDict
from tests.admin.history.commands import run, writes
from tests.objects.conftest import node_at
from tests.objects.transactions.conftest import elsewhere
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with node_at(tmp_path_factory.mktemp("node")) as running:
        yield running


def transfer(node, source, target):
    """Move 30 from alice to the account 7, after a conflict, and return the position."""
    source["alice"], target[7] = 0, 0

    def work(t):
        source.using(t)["alice"] -= 30
        target.using(t)[7] += 30
        elsewhere(source.set, "alice", 100)

    node.client.transact(work, timeout=DEADLINE_SECONDS)
    return writes(node)[-1]["position"]


def test_a_transfer_has_one_position_and_is_undone_whole(node):
    accounts = ReplicatedDict(node, "whole")
    position = transfer(node, accounts, accounts)
    listed = [(write["command"], write["position"] == position) for write in writes(node, "--key", "whole")]
    assert listed == [("HSET", False)] * 4 + [("HSET", True)] * 2
    assert "in part" not in run(node, "rewind", "--undo", position, "--yes")
    assert accounts == {"alice": 100, 7: 0}


@pytest.mark.parametrize("name", ["source", "target"])
def test_an_undo_of_half_a_transfer_names_the_other_half(node, name):
    source, target = ReplicatedDict(node, "source"), ReplicatedDict(node, name)
    undo = "rewind", "--undo", transfer(node, source, target)
    target[7] -= 1
    assert json.loads(run(node, *undo, "--json"))["undone_in_part"]
    for output in run(node, *undo), run(node, *undo, "--yes", exit_code=4):
        assert "left: 7\n" in output
        assert "undone only in part" in output
    assert (source["alice"], target[7]) == (100, 29)


def test_a_restore_replays_a_commit_and_not_its_conflict(tmp_path):
    (tmp_path / "backups").mkdir()
    settings = {"backup_to": tmp_path / "backups", "backup_log_ms": 50, "restore_if_empty": True}
    with node_at(tmp_path / "lost", **settings) as node:
        accounts = ReplicatedDict(node, "accounts")
        accounts["alice"] = 0
        wait_until("the full backup", lambda: any(tmp_path.glob("backups/*/manifest.json")))
        transfer(node, accounts, accounts)
    with node_at(tmp_path / "restored", **settings) as node:
        assert ReplicatedDict(node, "accounts").copy(consistent=True) == {"alice": 70, 7: 30}


def test_keys_that_are_not_strings_are_shown_as_in_python(node):
    items, keys = ReplicatedDict(node, "typed"), [1, UUID(int=5), (2, "é\x1b")]
    items.update(dict.fromkeys([*keys, "text"], 0))
    items.modify(1, abs)
    node.client.hset("typed", b"\xffother", 0)
    assert set(run(node, "get", "typed").splitlines()) == {f"{key!r}\t0" for key in keys} | {
        "text\t0",
        '"\\xffother"\t0',
    }
    history = run(node, "history", "--key", "typed", "--values")
    assert all(f'{key!r},"0"' in history for key in keys)
    assert '"field":1,' in history
    assert writes(node, "--key", "typed", "--values")[1]["arguments"]["field"] == "\\xff1"
