"""The commands that found a cluster, or change its members."""

from tests.server_sim.ledger import member_named
from tests.server_sim.operations.operation import Operation


class Bootstrap(Operation, name="bootstrap"):
    words = ("bootstrap",)

    def prepare(self):
        self.stage.start(*self.stage.hosts)
        self.stage.pause(1)

    def is_complete(self):
        return bool(self.stage.leader())

    def has_effect(self):
        return any(host.node for host in self.stage.hosts)


class MemberChange(Operation):
    """The cluster has the voters `after` once the change is complete."""

    after = ("n1", "n2", "n3")

    def prepare(self):
        self.stage.found()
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

    def restore(self):
        self.stage.listed = self.stage.hosts[:2] + self.stage.standbys
        super().restore()


class Promote(MemberChange, name="member-promote"):
    words, standbys, after = ("member", "promote", "n4", "n5", "--yes"), 2, ("n1", "n2", "n3", "n4", "n5")


class Demote(MemberChange, name="member-demote"):
    words, voters = ("member", "demote", "n4", "n5", "--yes"), 5


class Remove(MemberChange, name="member-remove"):
    words, standbys = ("member", "remove", "n4", "--yes"), 1
