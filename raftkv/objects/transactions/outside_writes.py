"""Refuses a write that bypasses the caller's transaction and changes what that has read: a forgotten ``using(t)``.

The write would make the transaction conflict. `transact` and a task then run their function again, which repeats the
write, or takes it for another program's. Either way the transaction's own writes never happen. Other outside writes are
allowed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from raftkv.client.base_transaction import BaseTransaction
from raftkv.client.command import AnyCommand
from raftkv.client.protocol import ClientProtocol
from raftkv.client.runs import enclosing_transactions
from raftkv.errors import InvalidRequest, ReplyError
from raftkv.objects.transactions.overlap import key_of, reads_at_risk
from raftkv.objects.transactions.queries import Args
from raftkv.objects.transactions.snapshot import Send
from raftkv.objects.transactions.write_preview import would_change


class Risk(NamedTuple):
    """`writes` to `key` may change the replies that `transaction` has `seen`. There are none if it watches the key."""

    transaction: Any
    key: bytes
    writes: list[Args]
    seen: dict[Args, Any]


def risks(commands: Sequence[AnyCommand]) -> Iterator[Risk]:
    """Yield what `commands` may change for the enclosing transactions, if they use the same database."""
    by_key: dict[bytes, list[Args]] = {}
    for command in commands:
        for key in () if command.kind.harmless else key_of(command.args):
            by_key.setdefault(key, []).append(command.args)
    for transaction in enclosing_transactions():
        workspace: Any = transaction._participant
        watched = {item[1] for item in transaction._watched_items()} if isinstance(transaction, BaseTransaction) else ()
        for key, writes in by_key.items():
            if key in watched:
                yield Risk(transaction, key, writes, {})
            elif workspace is not None and (seen := reads_at_risk(workspace.snapshot.seen, writes)):
                yield Risk(transaction, key, writes, seen)


async def refusal(core: ClientProtocol, commands: Sequence[AnyCommand], send: Send | None) -> InvalidRequest | None:
    """Return the error for `commands`, if there is one. `core` would send them, and has reached its cluster before.

    `send` reads the objects. It is None if a command is not an object's, and so cannot be previewed.
    """
    for risk in risks(commands):
        if _is_same_database(core, risk.transaction._committer()._pool.core) and not await _is_harmless(risk, send):
            view = "using(t)" if isinstance(risk.transaction, BaseTransaction) else "using(job.writes)"
            return InvalidRequest(
                f"the transaction has read from {risk.key.decode(errors='replace')!r}, and this write would change that "
                f"outside the transaction, which would then run again; the write did not happen. Write through {view}, "
                "or after the transaction"
            )
    return None


async def _is_harmless(risk: Risk, send: Send | None) -> bool:
    try:
        return send is not None and not await would_change(risk.key, risk.writes, risk.seen, send)
    except InvalidRequest, ReplyError:  # the user may not read the object, or it has another type
        return False


def _is_same_database(one: ClientProtocol, other: ClientProtocol) -> bool:
    is_same_group = (one.cluster, one.founding.id) == (other.cluster, other.founding.id)
    is_same_family = bool(one.map.family) and one.map.family == other.map.family
    return one.database == other.database and (is_same_group or is_same_family)
