"""The commands that begin a new epoch on running nodes."""

from tests.server_sim.operations.operation import Operation
from tests.server_sim.operations.stage import LOSES_NOTHING
from tests.server_sim.operations.trial import FINISHES, NAMES_STEP

COMPLETION_S = 20


class Recover(Operation, name="recover"):
    words = ("recover", "--yes")

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        self._former, lost = stage.hosts[0].node.cluster_id, self.lost()
        stage.wipe(*lost)
        stage.start(*lost)
        stage.pause(3)

    def lost(self):
        return self.stage.voters[1:]

    def is_complete(self):
        stage, leader = self.stage, self.stage.leader()
        configuration = leader and leader.node.configuration
        roles = [tuple(host.name for host in hosts) for hosts in (stage.voters, stage.standbys)]
        return leader and [configuration.voters, configuration.standbys] == roles and not configuration.outgoing

    def has_effect(self):
        return bool(self.stage.held()) or any(host.node.cluster_id != self._former for host in self.stage.running())

    def check(self):
        is_complete = not self.has_effect() or self.stage.wait(self.is_complete, COMPLETION_S)
        self.stage.require(is_complete, FINISHES, "the nodes do not complete the recovery by themselves")


class RecoverFromStandby(Recover, name="recover-from-standby"):
    """No setting lists the standby. The empty voters must name it, and refuse `raftkv bootstrap`."""

    standbys = 1

    def lost(self):
        return self.stage.voters

    def prepare(self):
        super().prepare()
        stage, [standby] = self.stage, self.stage.standbys
        is_refused = stage.run("bootstrap", "--again") == 1 and not any(host.node for host in stage.voters)
        stage.require(is_refused, LOSES_NOTHING, "`bootstrap` goes ahead beside a standby with data")
        for advice in stage.last_output()[-1], *(host.process.server.check_ready().reason for host in stage.voters):
            names_step = standby.name in advice and "`raftkv recover`" in advice and "bootstrap" not in advice
            stage.require(names_step, NAMES_STEP, f"the advice is: {advice}")


class Restore(Recover, name="backup-restore"):
    @property
    def words(self):
        return "backup", "restore", self.stage.location, "--yes"

    def lost(self):
        return self.stage.hosts
