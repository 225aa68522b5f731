"""Records data directories, backups, an export and the plan of a rewind."""

import contextlib
import multiprocessing
import os
import sys
import tempfile
from pathlib import Path
from unittest import mock

import raftkv
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.storage.state.directory import StateDirectory
from raftkv_cli.main import main
from tests.compat import long_data, tagged
from tests.compat.nodes import DEADLINE_S, HOST, NodeProcess, call, free_address, wait_until
from tests.compat.old.directories import COMMON, YEAR_2200_MS, record
from tests.compat.old.v2.record_directories import features_in_log, features_in_snapshot
from tests.compat.old.v3.record_directories import layouts_in_log, layouts_in_snapshot
from tests.compat.old.v4.record_directories import VALUES, export, run, split_cluster

if MACHINE_VERSION < 10:
    from raftkv.history.protocol import Push
    from raftkv.replica.state_drop import DROPPED, StateDrop

    try:
        from raftkv_cli.history.saved import SavedPlan
    except ModuleNotFoundError:  # since 0.8.0
        from raftkv.admin.rewind.saved import SavedPlan
else:
    from raftkv.admin.history.saved import SavedPlan
    from raftkv.backup.history.protocol import Push
    from raftkv.node.replica.state_drop import DROPPED, StateDrop

CRASHED = 77
RECORDED_PEER_HOST = "127.0.5.1"
"""Restored nodes dial their recorded addresses until they have moved. No other test listens on this host."""


@contextlib.contextmanager
def node_with_long_data(directory, *options):
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        wait_until("the newest version", lambda: node.status()["machine_version"] == MACHINE_VERSION)
        call(node.client, *long_data.WRITES, *["INCR tail"] * 50)
        yield node
    node.log_path.unlink()


def long_data_in_log(directory):
    """Long names, and strings of several MB with TTLs, in a log that was never compacted."""
    with node_with_long_data(directory) as node:
        return {"replies": long_data.read(node.client)}


def long_data_in_snapshot(directory):
    """The same in a snapshot, and a backup of it."""
    with node_with_long_data(directory, "--compact-entries", "10") as node:
        run("backup", "create", directory / "backup", "--server", node.client)
        assert list(directory.glob("n1/state/*/*.blob"))
        return {"replies": long_data.read(node.client)}


def tagged_values(directory):
    """A dict and a list with every tag."""
    with raftkv.Node(directory / "n1", client=None, peer=free_address()) as node:
        raftkv.ReplicatedDict(node, "dict").update(tagged.ITEMS)
        raftkv.ReplicatedList(node, "list").extend(tagged.ITEMS.values())
    return {}


def run_until_crash(program, *arguments):
    process = multiprocessing.get_context("spawn").Process(target=program, args=arguments, daemon=True)
    process.start()
    process.join(DEADLINE_S)
    assert process.exitcode == CRASHED


def rewind_part_of_a_list(directory, server, position):
    def finish(plan, number, original=SavedPlan.finish):
        original(plan, number)
        if isinstance([*plan][number], Push):
            os._exit(CRASHED)

    tempfile.tempdir = str(directory)
    with mock.patch.object(SavedPlan, "finish", finish):
        main(["rewind", "--to", position, "--yes", "--server", server])


def rewind_plan(directory):
    """The saved plan of a rewind that crashed in the middle of a list, and its node."""
    reads = (
        "LRANGE jobs 0 -1", "MGET a text", "PEXPIRETIME text", "HGETALL profile", "SMEMBERS set", "XRANGE stream - +",
        "ZRANGE zset 0 -1 WITHSCORES", "DBSIZE",
    )  # fmt: skip
    writes = (
        ["RPUSH", "jobs", *range(12_000)], "SET a 1", f"SET text value PXAT {YEAR_2200_MS}", "HSET profile a 1",
        "SADD set 1 2", "XADD stream 1-1 a 1", "ZADD zset 1.5 a",
    )  # fmt: skip
    with NodeProcess(directory) as node:
        node.start_alone()
        call(node.client, *writes)
        replies = {request: repr(node.call(request)) for request in reads}
        position = str(node.own_status()["applied"])
        node.call("FLUSHALL")
        run_until_crash(rewind_part_of_a_list, directory, node.client, position)
        assert 0 < node.call("LLEN jobs") < 12_000
    node.log_path.unlink()
    [plan] = directory.glob("raftkv-rewind-*")
    return {"plan": plan.name, "replies": replies}


def drop_the_state(options):
    """Run a node that takes its disk for full as soon as it has a leader, and crashes once the state is gone."""

    def drop(state, argument, original=StateDirectory.drop):
        original(state, argument)
        os._exit(CRASHED)

    with (
        mock.patch.object(StateDrop, "is_due", lambda rules, *_, **__: rules._raft.leader is not None),
        mock.patch.object(StateDirectory, "drop", drop),
    ):
        main(["node", *map(str, options)])


def dropped_state(directory):
    """Three nodes, of which n3 has dropped its state and has not received a snapshot yet."""
    with contextlib.ExitStack() as stack:
        nodes = first, _, third = [stack.enter_context(NodeProcess(directory, name)) for name in ("n1", "n2", "n3")]
        for node in nodes:
            node.peer = node.peer.replace(HOST, RECORDED_PEER_HOST)
        for node in nodes:
            node.start("--cluster", ",".join(f"{one.name}={one.peer}" for one in nodes), "--compact-entries", 50)
        for node in nodes:
            node.wait_until_serving()
        call(first.client, *(["SET", key, "before the drop"] for key in VALUES))
        third.stop()
        call(first.client, ["MSET", *(word for item in VALUES.items() for word in item)])
        addresses = ("--client", third.client, "--peer", third.peer, "--admin", third.admin)
        run_until_crash(drop_the_state, ("--name", third.name, "--data-dir", third.data_dir, *addresses))
    for node in nodes:
        node.log_path.unlink()
    return {"values": VALUES, "marker": DROPPED}


WRITERS = (
    rewind_plan, dropped_state, long_data_in_log, long_data_in_snapshot, tagged_values, *COMMON, features_in_log,
    features_in_snapshot, layouts_in_log, layouts_in_snapshot, split_cluster, export,
)  # fmt: skip

if __name__ == "__main__":
    record(Path(sys.argv[1]), WRITERS)
