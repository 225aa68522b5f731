"""The commands that create a cluster, or change its members."""

from raftkv_cli.commands.init_files import BOOTSTRAP_GUARD_FILE
from tests.server_sim.ledger import member_named
from tests.server_sim.operations.operation import Operation
from tests.server_sim.operations.stage import LOSES_NOTHING
from tests.server_sim.operations.trial import NAMES_STEP


class Bootstrap(Operation, name="bootstrap"):
    """It has the settings file and the file `unfounded` that `raftkv init` leaves."""

    def prepare(self):
        stage = self.stage
        self._marker, settings = stage.root / BOOTSTRAP_GUARD_FILE, stage.root / "operator.toml"
        self.words = "bootstrap", "--config", settings
        self._marker.touch()
        settings.touch()
        stage.start(*stage.hosts)

    def is_complete(self):
        return bool(self.stage.leader())

    def has_effect(self):
        return any(host.node for host in self.stage.hosts) or not self._marker.exists()

    def check(self):
        is_guarded = not (self._marker.exists() and any(host.node for host in self.stage.hosts))
        self.stage.require(
            is_guarded, LOSES_NOTHING, "after a total loss, the same command would create another cluster"
        )

    def finish(self):
        if self.stage.run(*self.words) == 1:
            self.stage.require("--again" in self.stage.last_output()[-1], NAMES_STEP, "the refusal names no step")
            self.stage.run(*self.words, "--again")


class Transfer(Operation, name="leader-transfer"):
    faults = ("kill", "interrupt", "reset", "partition")  # a crash changes the leader too

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        self._successor = next(host for host in stage.voters if host is not stage.wait(stage.leader))
        self.words = "leader", "transfer", "--to", self._successor.name

    def is_complete(self):
        return self.stage.leader() is self._successor


class MemberChange(Operation):
    """The cluster has the voters `after` once the change is complete."""

    after = ("n1", "n2", "n3")

    def prepare(self):
        self.stage.create_cluster()
        self.disturb()
        self._before = self._configuration()

    def disturb(self):
        """Do what makes the change necessary."""

    def _configuration(self):
        return self.stage.wait(self.stage.leader).node.configuration

    def is_complete(self):
        configuration = self._configuration()
        return self.has_effect() and (configuration.voters, configuration.outgoing) == (self.after, ())

    def has_effect(self):
        return self._configuration() != self._before


class Replace(MemberChange, name="member-replace"):
    words = ("member", "replace", "n3", "--yes")

    def disturb(self):
        stage, lost = self.stage, self.stage.hosts[2]
        stage.wipe(lost)
        stage.start(lost)
        assert stage.wait(lambda: lost.node and lost.node.leader)
        assert member_named(self._configuration(), "n3").incarnation != lost.node.incarnation


class ReplaceByStandby(MemberChange, name="member-replace-by"):
    words, standbys, after = ("member", "replace", "n3", "n4", "--yes"), 1, ("n1", "n2", "n4")

    def disturb(self):
        self.stage.wipe(self.stage.hosts[2])
        self.stage.pause(3)


class Promote(MemberChange, name="member-promote"):
    words, standbys, after = ("member", "promote", "n4", "n5", "--yes"), 2, ("n1", "n2", "n3", "n4", "n5")


class Demote(MemberChange, name="member-demote"):
    words, voters = ("member", "demote", "n4", "n5", "--yes"), 5


class Remove(MemberChange, name="member-remove"):
    words, standbys = ("member", "remove", "n4", "--yes"), 1
