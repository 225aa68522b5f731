"""The commands that split a cluster, and reconnect its groups."""

from tests.server_sim.operations.operation import Operation

NEW_NODES = ("n4", "n5", "n6")
IGNORING = ("--ignore-data", "--ignore-clients")


class Add(Operation, name="shard-add"):
    """The new nodes have joined as voters, so the command demotes them, enables sharding, and splits."""

    words, standbys = ("shard", "add", *NEW_NODES, "--yes", *IGNORING), 3

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        assert stage.run("member", "promote", *NEW_NODES, "--yes") == 0

    def is_complete(self):
        groups = self.stage.groups()
        return sorted(map(len, groups.values())) == [3, 3] and all(
            host.node.leader and len(host.node.configuration.members) == 3
            for hosts in groups.values()
            for host in hosts
        )

    def has_effect(self):
        return any(len(host.node.configuration.voters) != 6 for host in self.stage.running())


class Resume(Add, name="shard-resume"):
    words = ("shard", "resume", "--yes")

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        assert stage.run(*Add.words) == 0
        stage.back_up()
        stage.lose_everything()
        stage.recover_groups()

    def _serving(self):
        return [not any(host.node.is_suspended for host in hosts) for hosts in self.stage.groups().values()]

    def is_complete(self):
        return all(self._serving())

    def has_effect(self):
        return any(self._serving())
