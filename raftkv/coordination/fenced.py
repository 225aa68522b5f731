"""Fenced transactions: client transactions that start with RAFTKV.LOCK.CHECK, which rolls them back if it fails.

Only the cluster's own verdict becomes `LockLost`. A commit that is retried gets the reply of its first application, and
one whose outcome stays unknown raises `Uncertain`.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType
from typing import Any

from raftkv.client import AsyncClient, AsyncTransaction, Client, Transaction
from raftkv.client.command import AnyCommand, Key, read
from raftkv.client.pipeline import CommandQueue
from raftkv.client.replies import as_done
from raftkv.coordination.backend import specific
from raftkv.coordination.lost import AsyncLostEvent, LostEvent
from raftkv.errors import InvalidRequest, ReplyError


class Fence:
    """The lock name and the tokens that a transaction must all hold. `lost`, if given, is set if it does not."""

    def __init__(self, name: bytes, tokens: Sequence[int], lost: LostEvent | AsyncLostEvent | None) -> None:
        self.checks: list[AnyCommand] = [read(as_done, "RAFTKV.LOCK.CHECK", name, token) for token in tokens]
        self.lost = lost


class _Fenced(CommandQueue):
    """The part that both kinds of transaction share."""

    _fence: Fence
    results: list[Any]

    @contextmanager
    def _committing(self) -> Iterator[None]:
        self._commands[:0] = self._fence.checks
        try:
            yield
        except ReplyError as error:
            if error.code != "LOCKLOST":
                raise
            if self._fence.lost is not None:
                self._fence.lost.set()
            raise specific(error) from None
        finally:
            del self.results[: len(self._fence.checks)]

    def _refuse_write(self, command: AnyCommand) -> None:
        if command.kind.changes_keys:
            raise InvalidRequest(f"{command.name} through `now` would not be fenced; queue it on the transaction")


class FencedTransaction(Transaction[Any], _Fenced):
    """A `Transaction` that commits only under `fence`."""

    def __init__(self, client: Client[Any], fence: Fence, watch: tuple[Key, ...], timeout: float | None) -> None:
        super().__init__(client, watch, timeout)
        self._fence = fence

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._committing():
            super().__exit__(kind, error, trace)

    def _run_now(self, command: AnyCommand) -> Any:
        self._refuse_write(command)
        return super()._run_now(command)


class AsyncFencedTransaction(AsyncTransaction[Any], _Fenced):
    """An `AsyncTransaction` that commits only under `fence`."""

    def __init__(self, client: AsyncClient[Any], fence: Fence, watch: tuple[Key, ...], timeout: float | None) -> None:
        super().__init__(client, watch, timeout)
        self._fence = fence

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        with self._committing():
            await super().__aexit__(kind, error, trace)

    async def _run_now(self, command: AnyCommand) -> Any:
        self._refuse_write(command)
        return await super()._run_now(command)
