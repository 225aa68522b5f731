"""The automatic restore of a node that has `take_over`, or had it in its last run. It replaces the directory's data."""

import time
from functools import partial

from raftkv.backup.continuous.successor import longest_wait_s
from raftkv.backup.full.manifest import Source
from raftkv.backup.restore.replay import record_descent
from raftkv.backup.restore.takeover import Takeover, may_continue
from raftkv.backup.stores.location import Location
from raftkv.errors import Fenced
from raftkv.kv.rows.store import Rows
from raftkv.server.startup.earlier_data import EarlierData
from raftkv.server.startup.empty_directory import AutomaticRestore
from raftkv.storage.disk import Disk


class ReplacingRestore(AutomaticRestore):
    """A start that fails leaves the earlier data where it was."""

    location: Location | None = None
    """The destination of a takeover, which the node goes on using."""

    async def can_resume(self, earlier: EarlierData) -> bool:
        """Return whether the node may continue with the earlier data and its claim. Raises `Fenced`."""
        log, claim = earlier.intact_log(), earlier.last_claim()

        def ask_store() -> bool:
            self.location = self._locate()
            return may_continue(self.location, log, claim)

        return bool(log and claim and await self._in_thread(ask_store))

    async def replace(self, earlier: EarlierData) -> str:
        """Fill the directory, and return the node's claim, which is empty without `take_over`."""
        takes_over = self._settings.take_over
        result = await self._in_thread(partial(self._take_over if takes_over else self._restore_unclaimed, earlier))
        if result is None:
            return ""
        reached, claim = result
        earlier.move_aside()
        earlier.mark(takes_over=takes_over)
        if reached is not None:
            self._move_up(reached)
        return claim

    def _take_over(self, earlier: EarlierData) -> tuple[Source | None, str]:
        settings, location = self._settings, self._locate()
        self.location = location
        held = earlier.last_claim() if settings.keeps_claim else ""
        takeover = Takeover(location, settings.backup_key, settings.cluster_name, self._warn, earlier, held)

        def publish(disk: Disk, restored: Source, rows: Rows) -> None:
            takeover.publish(record_descent(takeover.replay.ancestors, disk, restored, rows), rows, self._check_running)

        def build() -> None:
            self._log_start(takeover.replay)
            self._build(takeover, publish)

        started_s = time.monotonic()
        try:
            has_state = takeover.run(build, partial(self._check_running, 0, 0))
        except Fenced:
            if not settings.embedded:  # a program decides for itself when to exit
                limit_s = longest_wait_s(time.monotonic() - started_s)
                self._events.info("successor_awaited", seconds=round(limit_s))
                takeover.wait_for_successor(limit_s)
            raise
        if not has_state:
            self._log_empty_start(location)
        self._events.info("backup_claimed", claim=takeover.claim)
        return takeover.source if has_state else None, takeover.claim

    def _restore_unclaimed(self, earlier: EarlierData) -> tuple[Source | None, str]:
        return self._build_newest(earlier.check_covered_by), ""
