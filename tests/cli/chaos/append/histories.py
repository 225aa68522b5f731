"""Small list-append histories for tests: a short notation, random ones, and a brute-force verdict."""

from itertools import count
from random import Random

from raftkv_cli.chaos.append.history import Append, Outcome, Read, Transaction


def concurrent(*transactions: str) -> str:
    """Return a history in which all `transactions` overlap. Each is like ``ok [:append :x 1] [:r :y [2]]``."""
    return "".join(
        _entry(process, each, kind) for kind in ("invoke", None) for process, each in enumerate(transactions)
    )


def sequential(*transactions: str) -> str:
    """Return a history in which each of `transactions` ends before the next begins."""
    return "".join(map(concurrent, transactions))


def _entry(process: int, transaction: str, kind: str | None) -> str:
    outcome, _, operations = transaction.partition(" ")
    return f"{{:type :{kind or outcome}, :process {process}, :f :txn, :value [{operations}]}}\n"


def random_history(rng: Random) -> list[Transaction]:
    """Return up to six transactions of a database that runs them one at a time, and sometimes misbehaves."""
    states: list[dict[int, tuple[int, ...]]] = [{0: (), 1: ()}]
    elements, transactions = count(1), []
    for number in range(rng.randint(1, 6)):
        state = dict(rng.choice(states) if rng.random() < 0.2 else states[-1])
        outcome = rng.choice([Outcome.OK] * 5 + [Outcome.FAILED, Outcome.UNKNOWN])
        operations: list[Append | Read] = []
        for key in rng.choices((0, 1), k=rng.randint(1, 3)):
            if rng.random() < 0.5:
                operations.append(append := Append(key, next(elements)))
                state[key] += (append.element,)
            else:
                seen = _garbled(state[key], rng) if rng.random() < 0.1 else state[key]
                operations.append(Read(key, seen if outcome is Outcome.OK else None))
        if rng.random() < {Outcome.OK: 0.95, Outcome.FAILED: 0.1, Outcome.UNKNOWN: 0.5}[outcome]:
            states.append(state)
        moment = rng.randrange(6) if rng.random() < 0.15 else number
        # Invocations have even positions and outcomes odd ones, so that they never tie.
        begin, end = 2 * (moment - rng.randrange(3)), 2 * (moment + rng.randrange(3)) + 1
        transactions.append(Transaction(tuple(operations), outcome, begin, end, line=number))
    return sorted(transactions, key=lambda each: each.begin)


def _garbled(elements: tuple[int, ...], rng: Random) -> tuple[int, ...]:
    at = rng.randint(0, len(elements))
    inserted = (*elements[:at], rng.randint(1, 8), *elements[at:])
    return rng.choice((elements[:at], elements[at:], elements[::-1], inserted))


def has_serial_order(transactions: list[Transaction], state: dict | None = None) -> bool:
    """Decide strict serializability from its definition, by trying every order."""
    acknowledged = [each for each in transactions if each.outcome is Outcome.OK]
    if not acknowledged:
        return True
    for first in transactions:
        if first.outcome is Outcome.FAILED or any(other.end < first.begin for other in acknowledged):
            continue
        after = _applied(first, state or {})
        if after is not None and has_serial_order([each for each in transactions if each is not first], after):
            return True
    return False


def _applied(transaction: Transaction, state: dict) -> dict | None:
    state = dict(state)
    for operation in transaction.operations:
        elements = state.get(operation.key, ())
        if isinstance(operation, Append):
            state[operation.key] = (*elements, operation.element)
        elif operation.elements not in (None, elements):
            return None
    return state
