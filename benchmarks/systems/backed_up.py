"""raftkv with a continuous backup."""

import time
from pathlib import Path

import msgspec

from raftkv.codec.status import ClusterStatus
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.systems.s3_server import BUCKET, S3Server, client_environment
from raftkv_bench.systems.servers import Node


class BackedUpRaftkv(Raftkv):
    """Three nodes that upload to `store`, or else to the directory `backups`. Without `interval_ms`, they make no backup."""

    def __init__(self, directory: Path, store: S3Server | None = None, interval_ms: int | None = 1000) -> None:
        super().__init__(directory)
        self._store = store
        self.interval_ms = interval_ms
        self.backups = directory / "backups"
        self.destination = str(self.backups) if store is None else f"s3://{BUCKET}"

    def command(self, node: Node) -> list[str]:
        """Return the `raftkv node` command with the backup's options."""
        if self.interval_ms is None:
            return super().command(node)
        return [*super().command(node), "--backup-to", self.destination, "--backup-log-ms", str(self.interval_ms)]

    def environment(self) -> dict[str, str]:
        """Give the nodes the address and the keys of the store."""
        inherited = super().environment()
        return inherited if self._store is None else client_environment(self._store.server_port, inherited)

    def wait_until_backed_up(self, leader: Node) -> None:
        """Wait until a restore would reach all that `leader` has applied."""
        goal = self.applied(leader)

        def is_backed_up() -> bool:
            time.sleep(0.1)  # more frequent requests would add to the CPU time that is measured
            status = self.status(leader)
            report = None if status is None else msgspec.convert(status, ClusterStatus).report
            return report is not None and report.backup_log is not None and report.backup_log.index >= goal

        self.wait_for("the backup to catch up", is_backed_up)


class BackedUpNode(BackedUpRaftkv):
    """The same with one node."""

    count = 1
