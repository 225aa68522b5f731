"""The command that erases deleted data."""

from tests.server_sim.operations.operation import Operation

ERASED = "a value that was deleted"


class Purge(Operation, name="history-purge"):
    """Its exit code 1 says that something is left, and not that nothing was erased."""

    words = ("history", "purge", "--yes")

    def prepare(self):
        stage = self.stage
        stage.create_cluster()
        stage.ask("SET", "card", ERASED)
        stage.ask("DEL", "card")
        stage.pause(0.1)
        assert not self.is_complete()

    def is_complete(self):
        files = (path for host in self.stage.hosts for path in host.directory.path.rglob("*") if path.is_file())
        return not any(ERASED.encode() in path.read_bytes() for path in files)

    def has_effect(self):
        return False
