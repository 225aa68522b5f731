"""A volume that release 0.2.0 wrote has no unique id, and still survives a second cluster with the same settings."""

import contextlib

import pytest

from tests.compat.nodes import NodeProcess, command_line, wait_until


@pytest.mark.exhaustive
def test_an_upgraded_node_keeps_the_data_of_its_volume(releases, tmp_path):
    release = releases("0.2.0")
    with contextlib.ExitStack() as stack:
        first, *others = nodes = [stack.enter_context(NodeProcess(tmp_path, name)) for name in ("n1", "n2", "n3")]
        options = ("--cluster", ",".join(f"{node.name}={node.peer}" for node in nodes), "--compact-entries", 5)

        def found(source):
            for node in nodes:
                node.start(*options, release=source)
            for node in nodes:
                node.wait_until_serving()

        def logged(node, name):
            return [event for event in node.events() if event["event"] == name]

        found(release)
        first.call("SET order paid")
        for node in nodes:
            node.kill()
            node.data_dir.rename(tmp_path / f"{node.name}.volume")
        found(None)
        first.kill()
        wait_until(
            "the second cluster to compact its log",
            lambda: (
                others[0].call("INCR sessions")
                and all(any(event["begin"] > 20 for event in logged(node, "log_compacted")) for node in others)
            ),
        )
        first.data_dir = tmp_path / "n1.volume"
        first.start(*options)
        wait_until("n1 to notice", lambda: logged(first, "other_founding"))
        for node in nodes:
            node.kill()
        recovery = command_line("recover", "--data-dir", first.data_dir, "--cluster-name", "raftkv")
        assert recovery.returncode == 0, recovery.stderr
        first.start(*options)
        first.wait_until_serving()
        assert (first.call("GET order"), first.call("GET sessions")) == (b"paid", None)
