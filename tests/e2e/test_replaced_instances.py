"""With the setting `voters`, no command waits for an instance that has been replaced."""

import json

import pytest

import raftkv
from raftkv.admin.peer_ports import PeerPorts
from raftkv_cli.devcluster.processes import HOST, Ports
from tests.e2e.cluster import Cluster
from tests.node.shards.commands import run


@pytest.mark.long
def test_commands_do_without_a_stopped_learner_and_it_cannot_embed_the_shards_later(tmp_path, monkeypatch):
    asked, ask = [], PeerPorts.ask
    monkeypatch.setattr(PeerPorts, "ask", lambda ports, name, *rest: asked.append(name) or ask(ports, name, *rest))
    with Cluster(tmp_path, 3, ("--voters", "3")) as cluster:
        server, contact, peer = cluster.address("n1"), cluster.nodes.spec("n1").peer, f"{HOST}:{Ports.free(1).peer[0]}"
        former = raftkv.Node(tmp_path / "former", name="former", peer=peer, join=contact, voters=3)
        with former:
            former.client.set("key", "value")
        for name in cluster.names:
            cluster.wait(
                "the stop", lambda name=name: (seen := cluster.status(name)).is_dispensable(seen.node("former"))
            )

        purge = json.loads(run(server, "history", "purge", "--yes", "--json"))
        assert (purge["purged"], purge["replaced"]) == (cluster.names, ["former"])
        run(None, "config", "set", "backup_keep", 7, "--cluster", f"n1={contact}")
        assert {*asked} == {*cluster.names}
        assert "former" not in run(server, "shard", "enable", "--yes")

        with pytest.raises(raftkv.InvalidSettings, match="embedded"), former:
            pass
