"""Large values in real nodes: no blob files while release 0.2.0 may return, and safe ones afterwards."""

import contextlib
import random
import shutil

import pytest
import redis

from raftkv.kv.versions import MACHINE_VERSION
from tests.compat.nodes import DEADLINE_S, NodeProcess, call, command_line, wait_until

VALUES = {b"large:%d" % number: random.Random(number).randbytes(64 << 10) for number in range(8)}
HELD = ("--max-machine-version", 2)


def write(node):
    """Store `VALUES`."""
    call(node.client, *([b"SET", key, value] for key, value in VALUES.items()))


def has_values(node):
    """Whether the node's own state has `VALUES`."""
    node.wait_until_serving()
    return call(node.client, "READONLY", [b"MGET", *VALUES])[1] == list(VALUES.values())


def blob_files(node):
    """The blob files of the node's live state, oldest first."""
    return sorted(node.data_dir.glob("state/gen-*/*.blob"))


def wait_for_newest_version(node):
    """Wait until the node has applied the raise."""
    wait_until("the newest version", lambda: b"raft_machine_version:%d" % MACHINE_VERSION in node.call("INFO raft"))


@pytest.mark.long
def test_large_values_are_rolled_back_and_upgraded(releases, tmp_path):
    """The release opens what today's code wrote at version 2. After the raise, a backup holds the blobs' values."""
    with NodeProcess(tmp_path) as node, NodeProcess(tmp_path, "restored") as restored:
        node.start_alone(*HELD)
        write(node)
        node.stop()
        assert not list(node.data_dir.rglob("*.blob"))
        node.start(release=releases("0.2.0"))
        assert has_values(node)
        node.stop()

        node.start()
        wait_for_newest_version(node)
        write(node)
        node.stop()
        assert blob_files(node)
        node.start()
        node.wait_until_serving()
        place = ("--data-dir", restored.data_dir, "--name", restored.name, "--peer", restored.peer)
        for command in (("create", "--server", node.client), ("restore", *place)):
            done = command_line("backup", command[0], tmp_path / "backup", *command[1:])
            assert done.returncode == 0, done.stderr
        restored.start()
        assert has_values(restored)


@pytest.mark.long
@pytest.mark.exhaustive
def test_snapshots_carry_large_values_at_both_versions(releases, tmp_path):
    """A node of the release gets one without blob files. After the raise, one replaces a damaged blob file."""
    with contextlib.ExitStack() as stack:
        nodes = first, second, third = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2", "n3")]
        options = ("--cluster", ",".join(f"{node.name}={node.peer}" for node in nodes), "--compact-entries", 20)

        def write_and_compact():
            write(first)
            call(first.client, *["INCR count"] * 100)

        for node in nodes:
            node.start(*options, *HELD)
        first.wait_until_serving()
        write_and_compact()
        third.stop()
        shutil.rmtree(third.data_dir / "state")
        third.start(*options, release=releases("0.2.0"))
        assert has_values(third)
        assert not list(tmp_path.rglob("*.blob"))

        for node in (third, second, first):
            node.stop()
            node.start(*options)
            node.wait_until_serving()
        wait_for_newest_version(first)
        write_and_compact()
        assert has_values(third)
        third.stop()
        blob_files(third)[-1].unlink()
        third.start(*options)
        assert has_values(third)
        assert (third.data_dir / "state.damaged").exists()

        for file in blob_files(third):
            with file.open("r+b") as opened:
                opened.seek(1_000)
                opened.write(b"damage")
        with pytest.raises(redis.RedisError):
            call(third.client, "READONLY", [b"MGET", *VALUES])
        assert third.process.wait(DEADLINE_S) != 0
        third.kill()
        third.start(*options)
        assert has_values(third)
