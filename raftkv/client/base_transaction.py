"""`BaseTransaction`: the block of a transaction, for the blocking and the asyncio client. `transaction` has its protocol."""

import math
import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from typing import Any

from raftkv.client import outside_writes
from raftkv.client.base import BaseClient
from raftkv.client.command import AnyCommand, Key, Kind, encode
from raftkv.client.connection import BaseConnection
from raftkv.client.item_queues import Contender
from raftkv.client.operation import operation, result_of
from raftkv.client.pipeline import AtomicQueue, decode_all, raise_error, unwrap, unwrap_transaction
from raftkv.client.transaction import Attempt, TransactionFlow
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, TaskLost, Unavailable, WatchFailed


class _NoLock(nullcontext[None]):
    """The lock of a blocking transaction, whose steps cannot overlap."""

    def locked(self) -> bool:
        return False


class BaseTransaction[Client: BaseClient, Connection: BaseConnection](AtomicQueue):
    """The state of a transaction. Inside its block, it has an `Attempt`.

    It borrows a connection for each step, and keeps that only for a WATCH. So its block may make other calls, or wait,
    without exhausting the pool. Its later steps go before other calls, which keeps the time for conflicts short.
    """

    _lock: Any = _NoLock()
    """Held during a step."""

    def __init__(self, client: Client, watch: tuple[Key, ...], timeout: float | None, end_s: float = math.inf) -> None:
        super().__init__()
        self._client = client
        self._watch = tuple(map(encode, watch))
        self._read_keys.update(self._watch)
        self._pool = client._pool_for(self._watch)
        self._timeout_s = client._seconds(timeout)
        self._end_s = end_s
        self._active: Attempt | None = None
        self._conn: Connection | None = None
        self._epoch = 0
        self._has_begun = False
        """Whether it has taken a step."""
        self._contender: Contender | None = None
        """In `transact`, the call's place in the item queues."""
        self._guards: list[AnyCommand] = []
        """The checks of `Job.guard` in this block. They precede its commands, and have no place in `results`."""
        self._final_commands: list[AnyCommand] = []
        self.results: list[Any] = []
        """The result of each queued command, available after the block. It is empty if objects took part."""

    def run(self, command: AnyCommand) -> Any:
        """Queue `command` and return self. A write raises `InvalidRequest` outside the block, where it might be lost."""
        if self._active is None and not self._pool.core.with_kind(command).kind.harmless:
            raise InvalidRequest(f"the transaction has ended or has not begun; queue {command.name} inside its block")
        return super().run(command)

    async def _begin(self) -> None:
        """Enter the block."""
        client = self._client
        self._epoch = self._pool.begin_transaction()
        attempt = self._active = Attempt(
            self._pool.core, None, self._watch, self._timeout_s, client._view, self._end_s, client._follows
        )
        self._participant = None
        self._has_begun = False
        self._is_open = True
        try:
            if self._watch:
                await self._step(attempt, attempt.begin())
        except BaseException:
            self._leave()
            raise

    async def _end(self, error: BaseException | None) -> None:
        """Leave the block: commit, unless it has raised `error`."""
        attempt = self._active
        if attempt is None:
            return
        guards, self._guards = self._guards, []
        commands = self._end_block()
        try:
            async with self._lock:  # a task that was not awaited may still be reading
                if error is None:
                    if outside_writes.is_in_transact():
                        await self._refuse_if_nested(attempt, commands)
                    sent = guards + commands
                    flow = self._commit_flow(attempt, sent)
                    outcomes = await self._step(attempt, flow) if self._needs_commit(sent) else []
                    self.results = decode_all(outcomes[len(guards) :], self._client._decode)
                elif attempt.is_bound:
                    # Another event loop or process has nothing to undo; let `error` propagate.
                    with suppress(Unavailable):
                        await self._step(attempt, attempt.abandon())
        except ReplyError as refusal:
            if not guards or refusal.code != "TASKLOST":
                raise
            raise TaskLost(
                "the transaction did not happen, because its attempt has ended, was replaced or cancelled, or belongs to "
                "another cluster; stop the attempt's work"
            ) from None
        finally:
            self._leave()
        self._raise_outcome(commands, error)

    async def _refuse_if_nested(self, attempt: Attempt, commands: Sequence[AnyCommand]) -> None:
        try:
            await outside_writes.refuse(self._client, commands)
        except RaftkvError:
            if attempt.is_bound:
                await self._step(attempt, attempt.abandon())
            raise

    def _leave(self) -> None:
        self._active = None
        # If the lock is held, the exit was cancelled during a read, and the reading task returns the connection.
        if not self._lock.locked():
            self._give_back()

    @operation
    async def _run_now(self, command: AnyCommand) -> Any:
        async with self._lock:
            attempt = self._require_active()
            if outside_writes.is_in_transact():
                await outside_writes.refuse(self._client, [command])
            [outcome] = await self._step(attempt, attempt.look(command))
            if self._pool.core.with_kind(command).kind is Kind.READ:
                self._plain_reads.append(command)
        return unwrap(outcome, self._client._decode)

    @operation
    async def _read_now(self, reads: Sequence[AnyCommand], timeout_s: float | None) -> list[Any]:
        async with self._lock:
            attempt = self._require_active()
            return await self._step(attempt, attempt.read_together(reads, timeout_s))

    async def _step(self, attempt: Attempt, flow: TransactionFlow) -> list[Any]:
        pool = self._pool
        pool.check_epoch(self._epoch)
        self._note_step(is_running=True)
        conn = self._conn = self._conn or await result_of(
            self, pool.take_for_step(attempt.step_timeout_s(), priority=self._has_begun)
        )
        try:
            self._has_begun = True
            attempt.use(conn.slot)
            return unwrap_transaction(await result_of(self, pool.drive(conn, flow)))
        finally:
            self._note_step(is_running=False)
            if self._active is None:
                conn.drop()  # UNWATCH was never sent on it
            if self._active is None or not attempt.is_bound:
                self._give_back()

    def _note_step(self, *, is_running: bool) -> None:
        """A step waits for the cluster, so its time does not count as a stall of the function."""
        if self._contender is not None:
            self._contender.progress_s = math.inf if is_running else time.monotonic()

    def _give_back(self) -> None:
        conn, self._conn = self._conn, None
        if conn is not None:
            self._pool.give_back(conn)

    def _committer(self) -> Client:
        return self._client

    def _end_block(self) -> list[AnyCommand]:
        """Return the commands to commit."""
        self._is_open = False
        if self._participant is not None:
            self._participant.end()
        self._final_commands = self.take()
        return self._final_commands

    def _needs_commit(self, commands: Sequence[AnyCommand]) -> bool:
        """Return whether the end of the block may have anything to send or to report."""
        self._pool.check_epoch(self._epoch)
        has_failed = self._participant is not None and self._participant.failure is not None
        return bool(commands or self._watch or has_failed)

    def _commit_flow(self, attempt: Attempt, commands: Sequence[AnyCommand]) -> TransactionFlow:
        if self._participant is None:
            return attempt.commit(commands)
        return self._participant.commit(attempt, self._client._pool.core, commands)

    def _is_used(self) -> bool:
        """Return whether the block has read or queued anything."""
        has_read = self._participant is not None and self._participant.has_read
        return has_read or bool(self._commands) or self._require_active().has_run_commands

    def _watched_items(self) -> list[tuple[bytes, ...]]:
        return [(b"WATCH", key) for key in self._watch]

    def _read_and_written(self) -> set[tuple[bytes, ...]]:
        """Return the items that the block has both read and written."""
        commands = [command for command in self._final_commands if not command.kind.harmless]
        keys = {command.args[1:2] for command in commands}
        watched = {item for item in self._watched_items() if item[1:] in keys}
        return watched if self._participant is None else watched | self._participant.reads_changed_by(commands)

    def _raise_outcome(self, commands: Sequence[AnyCommand], error: BaseException | None) -> None:
        """Raise the error of a command, or a conflict that the block has turned into another `error`."""
        if error is None:
            raise_error(commands, self.results)
        elif self._participant is not None and self._participant.has_conflict:
            is_wrapped = isinstance(error, Exception) and not isinstance(error, WatchFailed)  # as by a TaskGroup
            if is_wrapped:
                raise WatchFailed("something that the transaction read has changed; it did not happen") from error

    def _require_active(self) -> Attempt:
        if self._active is None:
            raise Unavailable("the transaction has ended or has not begun")
        return self._active
