"""Refuses a write that bypasses the caller's transaction and changes what that has read: a forgotten ``using(t)``.

The write would make the transaction conflict. `transact` and a task then run their function again, and so repeat the
write, while the transaction's own writes never happen. Other outside writes are allowed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from raftkv.client.base_transaction import BaseTransaction
from raftkv.client.command import AnyCommand
from raftkv.client.protocol import ClientProtocol
from raftkv.client.runs import enclosing_transactions
from raftkv.errors import InvalidRequest
from raftkv.objects.transactions.overlap import key_of


def overwritten(commands: Sequence[AnyCommand]) -> Iterator[tuple[Any, bytes]]:
    """Yield each enclosing transaction with a key that it has read, and that `commands` would change in its database."""
    for transaction in enclosing_transactions():
        reads = set() if transaction._participant is None else transaction._participant.reads_changed_by(commands)
        if isinstance(transaction, BaseTransaction):
            written = {key_of(command.args) for command in commands if not command.kind.harmless}
            reads.update(item for item in transaction._watched_items() if item[1:] in written)
        if reads:
            yield transaction, min(read[1] for read in reads)


def refusal(core: ClientProtocol, commands: Sequence[AnyCommand]) -> InvalidRequest | None:
    """Return the error for `commands`, if there is one. `core` would send them, and has reached its cluster before."""
    for transaction, key in overwritten(commands):
        if _is_same_database(core, transaction._committer()._pool.core):
            view = "using(t)" if isinstance(transaction, BaseTransaction) else "using(job.writes)"
            return InvalidRequest(
                f"the transaction has read from {key.decode(errors='replace')!r}, and this write would change that "
                f"outside the transaction, again in every rerun; the write did not happen. Write through {view}, or "
                "after the transaction"
            )
    return None


def _is_same_database(one: ClientProtocol, other: ClientProtocol) -> bool:
    is_same_group = (one.cluster, one.founding.id) == (other.cluster, other.founding.id)
    is_same_family = bool(one.map.family) and one.map.family == other.map.family
    return one.database == other.database and (is_same_group or is_same_family)
