"""A simulated cluster whose nodes a test starts and stops one by one."""

import contextlib

import pytest
from msgspec.structs import replace

from raftkv.codec.attendance import MemberKind
from raftkv.node.membership.autopilot import AutopilotSettings
from raftkv.node.membership.leaving import LEADERLESS_TIMEOUT_MS
from raftkv.raft import Role
from raftkv.sim.cluster import Cluster, Run, capture_logs
from raftkv.sim.node import SimNode
from raftkv.sim.swarm import Rates
from tests.sim.scenarios import TUNING, swarm_with


class NodeOfKind(SimNode):
    kind = MemberKind.INITIAL
    voters = None
    """The node's own setting, if it differs from the cluster's."""

    def _config(self, *arguments):
        config = super()._config(*arguments)
        if self.voters is None:
            return config
        return replace(config, autopilot=replace(config.autopilot, voters=self.voters))

    def _kind(self, identity):
        return self.kind


class Scene:
    """A cluster without clients and faults, in which no node restarts by itself."""

    def __init__(self, voters, settings):
        swarm = swarm_with(Rates(), tuning=replace(TUNING, autopilot=settings), nodes=voters)
        swarm = replace(swarm, spares=6 - voters, clock_rates=(1.0,) * 6, wall_offsets_ms=(0,) * 6)
        self.cluster = Cluster(1, Run(swarm=swarm, node_class=NodeOfKind))
        self.nodes = {node.name: node for node in self.cluster.machines}
        for node in self.nodes.values():
            node.died = lambda node: None

    @property
    def configuration(self):
        return self.cluster.checker.committed_configuration[1]

    @property
    def leader(self):
        return next((node for node in self.nodes.values() if node.serves and node.replica.role is Role.LEADER), None)

    def run(self, ms):
        self.cluster.schedule.run_until(self.cluster.schedule.now_us + ms * 1_000)

    def until(self, condition, within_ms=6_000):
        for _ in range(within_ms // 10):
            if condition() and not self.configuration.outgoing:
                return
            self.run(10)
        pytest.fail(f"not reached with {self.configuration}")

    def join(self, name, kind=MemberKind.EPHEMERAL, *, standby=False):
        node = self.nodes[name]
        node.replace_disk()
        node.kind, node.as_standby, node.spare = kind, standby, False
        node._choose_contact = lambda: self.configuration.members[:1]
        node.start()
        self.until(lambda: not node.wiped and self._has_place(node))
        self.run(100)
        return node

    def _has_place(self, node):
        return node.name in self.configuration.voters + self.configuration.standbys or node.replica.waits_for_vote

    def close(self, *nodes):
        for node in nodes:
            node.shut_down()
        self.until(lambda: not any(node.alive for node in nodes), LEADERLESS_TIMEOUT_MS)


@contextlib.contextmanager
def running(nodes, /, held="", **settings):
    """The node `held` allows only the previous machine version."""
    scene = Scene(nodes, AutopilotSettings(**settings))
    if held:
        scene.nodes[held].max_version -= 1
    with capture_logs(scene.cluster.trace, scene.cluster.world):
        for node in scene.cluster.nodes:
            node.start()
        scene.until(lambda: scene.configuration.voters and scene.leader)
        scene.run(100)
        yield scene
