"""The start of a node with `take_over`. See `claims` for why it is safe.

1. Load the newest state while the predecessor serves. So a wrong key or a damaged backup fences no node.
2. Write a higher claim.
3. Read the location again, and apply the remaining log segments.
4. Publish a new log, whose files all name the claim. Check the claim once more, before retention may run.

Such a node refuses further members, sharding and `RAFTKV.ACK leader`, and its reply to HELLO has the field `take_over`.
Besides the requests for calls, it reads one file a minute, uploads every `backup_log_ms` while a lock is held, and makes
a full backup after every 5,000 uploads. If its claim is deleted, it stops answering, and uploads whatever the backup has
lost. It can be restarted once `raftkv backup verify` succeeds.

While the destination is down, a read gets CLUSTERDOWN, but PING, the status and local reads are answered. A write gets
UNCERTAIN after `request_timeout_ms`, and takes effect if this instance reaches the destination again. A pop, or a script
that may write, waits for its outcome for up to 10 minutes.

A request that S3 leaves unanswered for a second is sent again. The node waits longer for a large upload or a store that
is always slow, so a write of 500 kB whose upload is lost can still end as uncertain. If all open connections go silent
at once, as when a NAT gateway restarts, calls can fail for about 20 seconds.
"""

import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from msgspec.structs import replace

from raftkv.backup.continuous.catalog import Catalog
from raftkv.backup.continuous.claims import check_claim, check_not_replaced, claim_above, list_claims, write_claim
from raftkv.backup.continuous.header import Ancestor, Header
from raftkv.backup.continuous.log import Log
from raftkv.backup.continuous.rereading import choosing_again
from raftkv.backup.continuous.successor import find_successor
from raftkv.backup.full.archive import Progress
from raftkv.backup.full.manifest import Source
from raftkv.backup.restore.automatic import check_single_node, find_newest, publish
from raftkv.backup.restore.replay import Replay
from raftkv.backup.stores.location import Location, existing
from raftkv.errors import BackupError, Fenced
from raftkv.kv.rows.store import Rows, Store
from raftkv.support import polling

ATTEMPTS: Final = 3
"""The predecessor can change the location while an attempt is reading it. Its deletions do not count against these."""
_SEARCH_EVERY_S: Final = 0.5


class LocalData(Protocol):
    """What earlier runs have left on this machine."""

    def check_covered_by(self, replay: Replay | None) -> None:
        """Raise `InvalidSettings` if it may hold acknowledged writes that the newest state lacks."""

    def note_claim(self, claim: str) -> None:
        """Record the claim that is about to be written."""


def may_continue(location: Location, log: str, claim: str) -> bool:
    """Return whether the writer of `log` may go on under `claim`, without a restore. Raises `Fenced` or `BackupError`.

    The claim may instead be that of a later start from the same directory, which ended before it replaced the data.
    """
    claims = list_claims(location)
    check_not_replaced(location, claim, max(claims, default=""))
    header = Log(location, log, None).read_header()
    return claim in claims and header is not None and header.source.claim == claim


class Takeover:
    """One start, and its `Restorable`. All methods block, and raise `BackupError`.

    Args:
        held: a claim that this program has had before. If given, only its holder is replaced.

    Attributes:
        claim: empty until it is written.
    """

    replay: Replay
    source: Source
    highest_index: int

    def __init__(
        self,
        location: Location,
        passphrase: bytes | None,
        cluster_name: str,
        warn: Callable[[str], None],
        local: LocalData,
        held: str = "",
    ) -> None:
        self._location = existing(location)
        self._passphrase = passphrase
        self._cluster_name = cluster_name
        self._local = local
        self._held = held
        self._ancestors: tuple[Ancestor, ...] = ()
        self._is_publishing = False
        self._check_running: Callable[[], None] = lambda: None
        self.warn = warn
        self.claim = ""

    def run(self, build: Callable[[], object], check_running: Callable[[], None] = lambda: None) -> bool:
        """Return False if the node starts empty.

        Args:
            build: calls `load` with a new store, and then `publish`.
            check_running: raises if the start was abandoned. It must then fence no node.
        """
        self._check_running = check_running
        attempt = partial(self._attempt, build)
        for _ in range(ATTEMPTS - 1):
            try:
                return choosing_again(attempt)
            except BackupError as error:
                if isinstance(error, Fenced) or self._is_publishing:  # two logs must not have one claim
                    raise
        return choosing_again(attempt)

    def wait_for_successor(self, limit_s: float) -> None:
        """After `run` has raised `Fenced`, wait until the other instance serves. Two starts could fence each other for ever."""
        end_s = time.monotonic() + limit_s
        while time.monotonic() < end_s:
            self._check_running()
            with suppress(BackupError):
                if find_successor(self._location, self._held, "", self._ancestors) is not None:
                    return
            polling.sleep(_SEARCH_EVERY_S)

    def _attempt(self, build: Callable[[], object]) -> bool:
        self._check_running()
        replay = self._find()
        if replay is None and not self.claim:
            self._write_claim("")
            replay = self._find()
        if replay is None:
            return False
        self.replay, self._ancestors = replay, replay.ancestors
        build()
        return True

    def _find(self, earlier: Catalog | None = None) -> Replay | None:
        replay = find_newest(self._location, self._passphrase, self._cluster_name, self.warn, earlier)
        self._local.check_covered_by(replay)
        return replay

    def _write_claim(self, highest_in_logs: str) -> None:
        highest = max([highest_in_logs, *list_claims(self._location)])
        if self._held:
            check_not_replaced(self._location, self._held, highest)
        self._check_running()
        claim = self._held = claim_above(highest)
        self._local.note_claim(claim)
        write_claim(self._location, claim)
        self.claim = claim

    def load(self, store: Store, progress: Progress) -> None:
        """Put all that the predecessor has acknowledged into the empty `store`."""
        self.replay.load(store, progress)
        check_single_node(self.replay.source)
        if not self.claim:
            self._write_claim(self.replay.catalog.highest_claim())
            self._load_rest(store, progress)
        self.source, self.highest_index = self.replay.source, self.replay.highest_index

    def _load_rest(self, store: Store, progress: Progress) -> None:
        if (final := self._find(self.replay.catalog)) is None:
            raise BackupError(f"the backups in {self._location} have disappeared")
        final.load_after(self.replay, store, progress)
        self.replay = final

    def publish(self, header: Header, rows: Rows, progress: Progress) -> None:
        """Make the restored cluster the newest."""
        self._is_publishing = True
        claimed = replace(header, source=replace(header.source, claim=self.claim))
        publish(self._location, self._passphrase, claimed, rows, progress)
        check_claim(self._location, self.claim)
