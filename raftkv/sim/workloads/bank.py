"""The bank workload: clients transfer money between accounts in transactions, and the total must stay 0.

A transfer watches and reads two accounts, and in a later pipeline writes both in a transaction. Half of the transfers
also watch a key that other clients set, delete and expire. Each watches `BYSTANDER`, which must never abort it. An audit
reads all accounts in one transaction and checks the total. Each transaction ends with a DEL of a *tag*, a nonexistent
key that identifies it to the model.
"""

import random
from collections.abc import Sequence
from typing import Final

from raftkv.kv.replies import Reply
from raftkv.sim.env.interpreter import ADD

ACCOUNTS: Final = (b"account:0", b"account:1", b"account:2")

BYSTANDER: Final = b"absent:22993"
"""A key that is never written, in the deletion bucket of `key:0` (`kv.state.deletions`)."""

Arguments = list[bytes]


class Transfer:
    """One transfer, from its first read to its EXEC."""

    __slots__ = ("_amount", "_balances", "_source", "_target", "_watched")

    def __init__(self, rng: random.Random, keys: int, *, is_exact: bool) -> None:
        """`is_exact` says whether the machine version distinguishes the keys of a deletion bucket."""
        self._source, self._target = rng.sample(ACCOUNTS, 2)
        self._amount = rng.randint(1, 99)
        self._watched = [self._source, self._target, *([BYSTANDER] if is_exact else [])]
        if rng.random() < 0.5:
            self._watched.append(b"key:%d" % rng.randrange(keys))
        self._balances: dict[bytes, int] = {}

    def preparations(self) -> list[Arguments]:
        """Return the commands that start the transfer: UNWATCH, WATCH, and a GET of each account."""
        return [[b"UNWATCH"], [b"WATCH", *self._watched], [b"GET", self._source], [b"GET", self._target]]

    def read(self, account: bytes, balance: Reply) -> None:
        """Record the balance that a GET returned."""
        self._balances[account] = int(balance) if isinstance(balance, bytes) else 0

    @property
    def ready(self) -> bool:
        """Whether both balances are known."""
        return len(self._balances) == 2

    def changes(self) -> list[Arguments]:
        """Return the commands of the transaction."""
        return [
            [b"SET", self._source, b"%d" % (self._balances[self._source] - self._amount)],
            [b"SET", self._target, b"%d" % (self._balances[self._target] + self._amount)],
        ]


def scripted_transfer(rng: random.Random) -> list[Arguments]:
    """Return the commands of a transaction that moves money with two scripts, and so needs no WATCH."""
    amount = rng.randint(1, 99)
    changes = zip(rng.sample(ACCOUNTS, 2), (-amount, amount), strict=True)
    return [[b"EVAL", ADD, b"1", account, b"%d" % change] for account, change in changes]


def audit() -> list[Arguments]:
    """Return the commands of a transaction that reads all accounts."""
    return [[b"GET", account] for account in ACCOUNTS]


def total_balance(balances: Sequence[Reply]) -> int:
    """Return the sum of the balances."""
    return sum(int(balance) for balance in balances if isinstance(balance, bytes))
