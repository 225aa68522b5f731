"""Makes a cluster the copy of one source, written by one importer.

Invariants:

- A move begins only in an empty cluster, and continues only while no other client is known to have written. So whatever
  the importer overwrites or deletes is its own copy.
- A move belongs to one run of the source. One that restarted empty would otherwise erase the copy.
- A finished move is never continued.
"""

import secrets
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.admin.redis_import.follow.advice import NAME, start_again
from raftkv.admin.redis_import.follow.early_writes import WriteCounters, own_transaction
from raftkv.admin.reporter import Hint, Reporter
from raftkv.admin.transfer.report import ImportStopped
from raftkv.client import Client
from raftkv.errors import RaftkvError, ReplyError, Unavailable

LEASE_MS: Final = 4000
_MAX_LOST_LEASES: Final = 10
_OTHER_IMPORTER: Final = "another importer is following into this cluster; use that one, or stop it and run this again"


class Move(Struct):
    """What outlasts an importer.

    Attributes:
        node_writes: The counts of write commands that are not to grow, for each run of a node.
        watched: The addresses of the nodes that answered the last check, by their runs.
        early_write: Describes another client's write, once one was noticed.
    """

    source_run_id: str
    began_at_s: float
    node_writes: dict[str, dict[str, int]]
    watched: dict[str, str] = {}
    importer: str = ""
    early_write: str = ""
    finished: bool = False


class Claim:
    """This importer's right to write. Its methods raise `ImportStopped` if it has none."""

    def __init__(self, client: Client[bytes], counters: WriteCounters, reporter: Reporter) -> None:
        self._client = client
        self._counters = counters
        self._reporter = reporter
        self._move = Move("", 0, {})
        self._lease = 0
        self._token = 0
        self._lost_leases = 0
        self._closed = threading.Event()

    @property
    def guard(self) -> tuple[bytes, ...]:
        """The command that aborts a transaction with LOCKLOST unless this importer holds the lock."""
        return b"RAFTKV.LOCK.CHECK", NAME.encode(), b"%d" % self._token

    def begin(self, source_run_id: str, is_empty: Callable[[], bool]) -> None:
        """Begin a move, or continue an interrupted one."""
        threading.Thread(target=self._renew, name="raftkv-import-lease", daemon=True).start()
        self._lock()
        self._counters.find_nodes()
        nodes = self._counters.read()  # first, so that no write falls between this and `is_empty`
        move = self._load()
        if move is not None and move.finished:
            raise self._refusal("the move into this cluster has finished, and following again would undo later writes")
        if is_empty():
            move = Move(source_run_id, time.time(), {node.run_id: node.calls for node in nodes})
        elif move is None:
            raise self._refusal(
                "--follow needs a cluster without keys or libraries; the plain import can add to this one"
            )
        self._move = move
        self.check_source(source_run_id)
        for node in nodes:
            if node.run_id not in move.node_writes and not move.early_write:
                raise self._refusal(
                    f"{node.address} started while no importer ran, so programs may have written unnoticed"
                )
        answering = {node.run_id for node in nodes}
        for run_id, address in move.watched.items():
            if run_id not in answering and not move.early_write:
                raise self._refusal(
                    f"{address} stopped answering while no importer ran, so programs may have written unnoticed. "
                    "If it is still running, run this again when it answers"
                )
        move.importer = secrets.token_hex(8)
        self._store()
        self.check_writes()

    def close(self) -> None:
        """Release the lock."""
        self._closed.set()
        if self._lease:
            with suppress(RaftkvError):  # it expires anyway
                self._client.within(LEASE_MS / 1000).execute("RAFTKV.LEASE.REVOKE", self._lease)

    def check_source(self, run_id: str) -> None:
        """Check that the source is still the run that was copied."""
        if run_id != self._move.source_run_id:
            raise self._refusal(
                "the source has restarted or is another server, and may lack keys that the cluster has; "
                f"`{self._reporter.hint(Hint.EXPORT)}` can save those"
            )

    def check_writes(self, *, ask_silent: bool = False) -> None:
        """Check that no other client has written."""
        move = self._move
        nodes = self._counters.read(ask_silent=ask_silent)
        for node in nodes:
            known = move.node_writes.get(node.run_id)
            if known == node.calls:
                continue
            if known is None:
                known = node.calls if node.started_at_s < move.began_at_s else {}
            if commands := [name.upper() for name, count in node.calls.items() if count != known.get(name)]:
                move.early_write = f"{', '.join(commands[:5])} at {node.address}"
            move.node_writes[node.run_id] = node.calls
            self._store()
        watched = {node.run_id: node.address for node in nodes}
        if watched != move.watched:
            move.watched = watched
            self._store()
        if move.early_write:
            raise self._refusal(
                f"a program has written to the cluster before the cutover ({move.early_write}), so the import has "
                f"stopped. Point that program at the source; `{self._reporter.hint(Hint.HISTORY)}` lists the writes"
            )

    def check_lock(self) -> None:
        """Check that this importer holds the lock. If its lease ran out while no other importer came, lock again."""
        try:
            self._client.execute(*self.guard)
        except ReplyError as error:
            if error.code != "LOCKLOST":
                raise
            self._lost_leases += 1
            if self._lost_leases >= _MAX_LOST_LEASES:
                raise Unavailable(f"the importer's lease has ended {_MAX_LOST_LEASES} times in a row") from error
            self._lock()
            if (move := self._load()) is None or move.importer != self._move.importer:
                raise ImportStopped("another importer has taken over; its output says what to do next") from error
        else:
            self._lost_leases = 0

    def check_all(self) -> None:
        """Check the lock, and the writes at the cluster's current nodes."""
        self.check_lock()
        self._counters.find_nodes()
        self.check_writes()

    def finish(self) -> None:
        """Record the cutover."""
        self._move.finished = True
        self._store()

    def _refusal(self, reason: str) -> ImportStopped:
        return ImportStopped(f"{reason}. {start_again(self._reporter)}")

    def _lock(self) -> None:
        """Take the lock. A killed importer holds it until its lease ends."""
        deadline_s = time.monotonic() + 2 * LEASE_MS / 1000
        while True:
            is_last_attempt = time.monotonic() > deadline_s
            if self._try_lock():
                return
            if is_last_attempt:
                raise ImportStopped(_OTHER_IMPORTER)
            time.sleep(LEASE_MS / 10_000)

    def _try_lock(self) -> bool:
        self._lease = self._client.execute("RAFTKV.LEASE.GRANT", LEASE_MS)
        try:
            granted = self._client.execute("RAFTKV.LOCK.ACQUIRE", NAME, self._lease, "NOWAIT")
        except ReplyError as error:
            if error.code != "NOLEASE":
                raise
            return False  # the cluster stalled for longer than the lease
        if granted:
            self._token = granted[0]
        return bool(granted)

    def _renew(self) -> None:
        while not self._closed.wait(LEASE_MS / 4000):
            with suppress(RaftkvError):  # the next write finds out whether the lease has ended
                self._client.execute("RAFTKV.LEASE.RENEW", self._lease)

    def _load(self) -> Move | None:
        _, _, entries = self._client.execute("RAFTKV.REGISTRY.RANGE", NAME)
        try:
            return msgspec.json.decode(entries[0][1], type=Move) if entries else None
        except ValueError as error:
            raise self._refusal(f"the registry key {NAME} is not the record of a move ({error})") from error

    def _store(self) -> None:
        put = b"RAFTKV.REGISTRY.PUT", NAME.encode(), msgspec.json.encode(self._move)
        while True:
            try:
                _, reply = self._client.execute(*own_transaction([self.guard, put]))
            except ReplyError as error:
                if error.code != "LOCKLOST":
                    raise
                self.check_lock()
            else:
                if isinstance(reply, ReplyError):
                    raise reply
                return
