"""The conditions under which a development cluster's nodes may be restarted."""

from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from raftkv.codec.status import NodeStatus
from raftkv_cli.devcluster.registry import STATE_FILE, RunningNode
from raftkv_cli.devcluster.restart import Restart


@pytest.mark.parametrize(
    ("role", "membership", "complete"),
    [("unreachable", "voter", False), ("unreachable", "standby", True), ("follower", "voter", True)],
)
def test_a_voter_from_elsewhere_has_to_be_up_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, role: str, membership: str, complete: bool
) -> None:
    """With one of four voters down, restarting another would lose the quorum."""
    rows = [RunningNode(f"n{number}", number, f"h:{number}", "", "") for number in (1, 2, 3)]
    (tmp_path / STATE_FILE).write_bytes(msgspec.json.encode(rows))
    roles = [("leader", "voter"), ("follower", "voter"), ("follower", "voter"), (role, membership)]
    nodes = [NodeStatus(f"n{number}", one, membership=kind) for number, (one, kind) in enumerate(roles, 1)]
    monkeypatch.setattr(
        "raftkv.admin.cluster.Admin.leader_status", lambda admin: SimpleNamespace(leader="n1", nodes=nodes)
    )
    assert (Restart(tmp_path, print)._healthy_status() is not None) is complete
