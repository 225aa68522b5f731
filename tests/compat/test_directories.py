"""Data directories that release 0.1.0 wrote open whole, take new writes, and open again."""

import contextlib
import json
import time

import pytest

import raftkv
from raftkv.objects import syncobj
from tests.compat import programs
from tests.compat.nodes import DEADLINE_S, call, free_address, wait_until
from tests.compat.recordings import DATA
from tests.compat.release import unpack

pytestmark = pytest.mark.usefixtures("own_logging")
CLOCK_TOLERANCE_MS = 5_000


def restore(name, directory):
    """Unpack a recorded directory; what the release read from it."""
    unpack((DATA / "directories" / f"{name}.tar.xz").read_bytes(), directory)
    return json.loads((directory / "contents.json").read_text())


@contextlib.contextmanager
def opened_host(directory, address, consumers=(), **conf):
    """The recorded SyncObj program, once it has caught up."""
    host = programs.host_class(syncobj)(address, consumers, journalFile=str(directory / "journal"), **conf)
    try:
        wait_until("the host", host.isReady)
        yield host
    finally:
        host.destroy_synchronous()


@pytest.mark.parametrize("name", ["log_tail", "snapshot"])
def test_a_crashed_server_has_every_value_ttl_and_session(name, tmp_path):
    """All reads give what they gave before the crash, and what was about to expire does."""
    contents = restore(name, tmp_path)
    client = free_address()
    node = raftkv.Node(tmp_path / "n1", client=client, peer=free_address())
    for start in (1, 2):
        with node:
            wait_until("expiry", lambda: call(client, "EXISTS brief", "HEXISTS hash brief") == [0, 0])
            recorded = contents["replies"]
            assert dict(zip(recorded, map(repr, call(client, *recorded)), strict=True)) == recorded
            clock_behind_ms = max(contents["written_at_ms"] - time.time() * 1000, 0)
            *keys, [field] = call(client, *contents["expiring"])
            for expires_at_ms in (*keys, field):
                assert abs(expires_at_ms - contents["expires_at_ms"]) <= CLOCK_TOLERANCE_MS + clock_behind_ms
            assert call(client, "INCR starts") == [start]


def test_an_embedded_node_has_its_collections_and_its_machine(tmp_path):
    """The machine is rebuilt from a checkpoint and later commands, with the times that they had."""
    contents = restore("embedded", tmp_path)
    node = raftkv.Node(tmp_path / "n1", client=None, peer=free_address())
    with node, programs.Bank.replicated(node, "bank") as bank:
        assert repr(bank.state()) == contents["bank"]
        made = programs.collections(node)
        assert made["settings"] == {"colour": "blue", "größe": [1, 2.5, None, {"a": True}], "lease": 1}
        assert made["settings"].ttl("lease") > 1e9
        assert made["tokens"] == {"alice": b"\x00password", "bob": b"\xa5\xab,\xc2\x8a\xdd"}
        assert made["orders"] == {"first": programs.ORDER}
        assert made["list"].copy() == [1, "two", [3]]
        assert made["queue"].copy() == [{"job": 1}]
        assert made["set"] == {1, "1"}
        assert made["counter"].add() == 43
        assert bank.deposit("bob", 1) == 8
    with node, programs.Bank.replicated(node, "bank") as bank:
        assert bank.state()[0] == {"alice": 5, "bob": 8}


def test_a_syncobj_host_with_a_password_has_its_state(tmp_path):
    """The key is derived as before, and the classes that the pickles name are found."""
    restore("syncobj_host", tmp_path)
    consumers = counter, mapping, sequence, members, queue, heap = programs.batteries()
    with opened_host(tmp_path, free_address(), consumers, password=programs.PASSWORD) as host:
        kinds = [*map(type, consumers), raftkv.Busy]
        assert [list(map(type, kept)) for kept in host.kept] == [kinds, kinds]
        assert (counter.get(), mapping.rawData()) == (2, {1: {"nested": (1,)}, 2: {"nested": (2,)}})
        assert (sequence.rawData(), members.rawData()) == ([1, 2], {1, 2})
        assert [each.get(sync=True, timeout=DEADLINE_S) for each in (queue, queue, heap, heap)] == [1, 2, 1, 2]


def test_a_syncobj_host_has_the_state_that_it_imported(tmp_path):
    """The journal record of the import is a pickle of one of raftkv's own classes."""
    restore("syncobj_imported", tmp_path)
    with opened_host(tmp_path, free_address()) as host:
        assert host.kept == ["from PySyncObj", "from raftkv"]
        assert host.keep("new", sync=True, timeout=DEADLINE_S) == 3
