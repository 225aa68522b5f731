"""`raftkv member replace` on real nodes."""

import shutil

from click.testing import CliRunner
from msgspec.structs import replace

from raftkv_cli.main import main


def test_another_node_can_be_stopped_as_soon_as_replace_returns(cluster):
    """The command waits for the node that is starting. That votes when it returns, so it forms a quorum with the remaining one."""
    leader = cluster.wait_for_leader()
    lost, remaining = (name for name in cluster.names if name != leader)
    cluster.wait_until_settled()
    cluster.kill(lost)
    shutil.rmtree(cluster.data_dir(lost))
    joining = replace(cluster.nodes.spec(lost), joins=cluster.nodes.spec(leader).peer)
    cluster.nodes.specs[cluster.names.index(lost)] = joining
    replacing = ["member", "replace", lost, "--server", cluster.address(leader)]
    assert CliRunner().invoke(main, [*replacing, "--timeout", "0"]).exit_code == 1
    cluster.start(lost)
    done = CliRunner().invoke(main, replacing)
    cluster.kill(leader)
    assert (done.exit_code, done.stdout) == (0, "done; voters: n1, n2, n3\n")
    assert cluster.wait_for_leader() in (lost, remaining)
