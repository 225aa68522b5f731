"""Linearizable reads in a cluster that release 0.6.0, whose read index requests confirm no term, shares with today's code."""

import contextlib

import pytest

from tests.compat.nodes import NodeProcess, command_line


@pytest.mark.exhaustive
def test_every_node_reads_the_latest_write_under_a_leader_of_either_release(releases, tmp_path):
    with contextlib.ExitStack() as stack:
        old, new, _ = nodes = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2", "n3")]
        members = ",".join(f"{node.name}={node.peer}" for node in nodes)
        for node in nodes:
            node.start("--cluster", members, release=releases("0.6.0") if node is old else None)
        for node in nodes:
            node.wait_until_serving()
        for leader in (old, new):
            done = command_line("leader", "transfer", "--to", leader.name, "--server", leader.client)
            assert leader.call("ROLE")[0] == b"master", done.stderr
            for writer in nodes * 5:
                for reader in nodes:
                    count = writer.call("INCR count")
                    assert int(reader.call("GET count")) == count
