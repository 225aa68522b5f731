"""Refuses a write that bypasses the caller's transaction, to a key that this has read or watched: a forgotten ``t``.

`transact` and a task run their function again after a conflict, which would repeat such a write. A write to any other
key is allowed, because it looks like a log record or a metric. Only the caller's context is checked, so a write that the
function hands to another thread looks like another program's.
"""

from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from typing import Any, Final

from raftkv.client.base import BaseClient
from raftkv.client.command import AnyCommand, about_node
from raftkv.client.operation import BlockingOperations, result_of
from raftkv.client.pipeline import AtomicQueue, DeferredWrites
from raftkv.client.replies import as_is
from raftkv.errors import InvalidRequest, Refused

WHOLE_DATABASE: Final = ("FLUSHALL", "FLUSHDB", "SWAPDB")
"""The writes that change keys without naming them."""


class TransactCall:
    """The part of `runs.Runs` that the writes of its function see."""

    def __init__(self) -> None:
        self._current: AtomicQueue | None = None
        self._count = 0
        self._runs_with_outside_writes: set[int] = set()
        outer = innermost.get()
        self.outer: TransactCall | None = outer if outer is not None and outer._current is not None else None
        """The call whose function has made this one."""


innermost: Final[ContextVar[TransactCall | None]] = ContextVar("raftkv_transact", default=None)
task_writes: Final[ContextVar[DeferredWrites | None]] = ContextVar("raftkv_task_writes", default=None)
"""While a task's function runs, its ``job.writes``."""


def is_in_transact() -> bool:
    """Return whether `refuse` and `note_write` may have anything to do."""
    return innermost.get() is not None or task_writes.get() is not None


def note_write() -> None:
    """Record that an object's write was applied, for each `transact` whose function is running the caller."""
    for call, _ in _enclosing_calls():
        call._runs_with_outside_writes.add(call._count)


async def refuse(client: BaseClient, commands: Sequence[AnyCommand]) -> None:
    """Raise `InvalidRequest` if `client` would change, with `commands`, a key that an enclosing transaction has read."""
    writes = [command for command in commands if not command.kind.harmless]
    for transaction in _enclosing_transactions() if writes else ():
        key = _first_written(writes, _keys_read_by(transaction))
        if key is not None and await _share_database(client, transaction._committer() or client):
            name = "job.writes" if isinstance(transaction, DeferredWrites) else "t"
            raise InvalidRequest(
                f"the transaction has read or watched {key.decode(errors='replace')!r}, and this write to it is not part "
                f"of the transaction, so a rerun would repeat it; it did not happen. Write through using({name}) or "
                f"{name} itself, to another key, or after the transaction"
            )


def _enclosing_calls() -> Iterator[tuple[TransactCall, AtomicQueue]]:
    """A call that is committing is left out, because that write is its own."""
    call = innermost.get()
    while call is not None:
        if (transaction := call._current) is not None and transaction._is_open:
            yield call, transaction
        call = call.outer


def _enclosing_transactions() -> Iterator[AtomicQueue]:
    for _, transaction in _enclosing_calls():
        yield transaction
    if (writes := task_writes.get()) is not None and writes._is_open:
        yield writes


def _keys_read_by(transaction: AtomicQueue) -> set[bytes]:
    while transaction._plain_reads:
        transaction._read_keys.update(_keys(transaction._plain_reads.pop().args, only_written=False))
    return transaction._read_keys


def _first_written(writes: Sequence[AnyCommand], keys: set[bytes]) -> bytes | None:
    """Return one of `keys` that `writes` may change, or None."""
    for write in writes if keys else ():
        if write.name in WHOLE_DATABASE:
            return min(keys)
        if not keys.isdisjoint(write.args) and (written := keys.intersection(_keys(write.args, only_written=True))):
            return min(written)
    return None


def _keys(args: Sequence[bytes], *, only_written: bool) -> Iterator[bytes]:
    """Yield the keys that a request names. The name of a lock, a task queue or a channel is no key."""
    from raftkv.kv.acl.targets import keys_in, wrapped_in  # the command table takes long to import
    from raftkv.kv.commands.table import find_subcommand, spec_of
    from raftkv.kv.key_access import WRITE
    from raftkv.kv.replies import CommandError

    try:
        spec = spec_of(args)
        shown = find_subcommand(spec, args[1]) if spec.subcommands and len(args) > 1 else None
        named = [] if spec.group == "coordination" else keys_in(spec, shown or spec, args, b"", None)
        inner = [*wrapped_in(spec, args)]
    except CommandError:  # the node will refuse it too
        return
    takes_all = not only_written or spec.name == "xreadgroup"  # that changes its streams with the permission to read
    yield from (keys.start for keys in named if keys.end is None and (takes_all or keys.access & WRITE))
    for request in inner:
        yield from _keys(request, only_written=only_written)


async def _share_database(writer: BaseClient, committer: BaseClient) -> bool:
    one, other = writer._pool.core, committer._pool.core
    if one is other or one.database != other.database:
        return one is other
    for client in (writer, committer):
        may_wait = isinstance(client, BlockingOperations) or not isinstance(writer, BlockingOperations)
        if client._pool.core.cluster is None and may_wait:  # the first reply shows which cluster this is
            outcomes: list[Any] = await result_of(client, client._perform([about_node(as_is, "PING")], None))
            if isinstance(outcomes[0], Refused):
                raise outcomes[0]
    is_same_group = one.cluster is not None and (one.cluster, one.unique_id.id) == (other.cluster, other.unique_id.id)
    return is_same_group or (bool(one.map.family) and one.map.family == other.map.family)
