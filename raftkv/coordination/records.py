"""The registry's entries, events and transaction steps, and their form in requests and replies.

Keys are UTF-8. Bytes that are not, which another program may have written, are kept as lone surrogates, as in file
names.
"""

from collections.abc import Iterable
from typing import Any, Final, Literal

from msgspec import Struct

from raftkv.client.command import Value
from raftkv.coordination.lease import LeaseOperations
from raftkv.errors import InvalidRequest

Data = bytes | bytearray | memoryview | str
"""A value to store. A string is encoded as UTF-8."""

_TARGETS: Final = {
    "value": "VALUE", "version": "VERSION", "create_revision": "CREATE", "mod_revision": "MOD", "lease": "LEASE",
}  # fmt: skip
_OPERATORS: Final = {"==": "=", "=": "=", "!=": "!=", "<": "<", ">": ">"}


class Entry(Struct, frozen=True):
    """A key of the registry.

    Attributes:
        key: The key.
        value: Its value.
        create_revision: The revision that created it.
        mod_revision: The revision of its last put.
        version: The number of puts since it was created.
        lease: The id of the lease that it is attached to, or 0.
    """

    key: str
    value: bytes
    create_revision: int
    mod_revision: int
    version: int
    lease: int


class Entries(list[Entry]):
    """A list of entries in key order.

    Attributes:
        revision: The revision at which the registry had exactly these entries. Watch from here to miss nothing.
        more: Whether a limit left further keys out.
    """

    def __init__(self, entries: Iterable[Entry] = (), revision: int = 0, more: bool = False) -> None:
        super().__init__(entries)
        self.revision = revision
        self.more = more


class Event(Struct, frozen=True):
    """A change of a key. The changes of one transaction, or of one lease's end, share a revision.

    Attributes:
        kind: ``put`` or ``delete``.
        key: The key.
        value: The new value, or empty after a delete.
        revision: The revision of the change.
        create_revision: As in `Entry`, or 0 after a delete.
        version: As in `Entry`, or 0 after a delete.
        lease: As in `Entry`, or 0 after a delete.
    """

    kind: Literal["put", "delete"]
    key: str
    value: bytes
    revision: int
    create_revision: int
    version: int
    lease: int


class If(Struct, frozen=True):
    """A condition of a transaction, such as ``If("config", "mod_revision", "==", 7)``.

    A missing key has 0 for every number, and fails every comparison of its value.
    """

    key: str
    field: Literal["value", "version", "create_revision", "mod_revision", "lease"]
    operator: Literal["==", "=", "!=", "<", ">"]
    operand: Data | int


class Put(Struct, frozen=True):
    """A `Registry.put` in a transaction. Its result is None."""

    key: str
    value: Data
    lease: LeaseOperations | int | None = None


class Delete(Struct, frozen=True):
    """A `Registry.delete` in a transaction. Its result is the number of keys deleted."""

    key: str
    prefix: bool = False
    end: str | None = None


class Range(Struct, frozen=True):
    """A `Registry.range` in a transaction. Its result is `Entries`: at most 10,000 keys or about 4 MiB."""

    prefix: str
    end: str | None = None
    exact: bool = False


Step = Put | Delete | Range


class TransactionResult(Struct, frozen=True):
    """The outcome of `Registry.transaction`. It is true if the conditions held.

    Attributes:
        succeeded: Whether all conditions held, so that `then` ran and not `otherwise`.
        revision: The registry's revision afterwards.
        results: The result of each step that ran.
    """

    succeeded: bool
    revision: int
    results: list[Any]

    def __bool__(self) -> bool:
        return self.succeeded


def key_bytes(key: str, what: str = "a registry key") -> bytes:
    """Encode `key`. Raises `InvalidRequest` unless it is a valid string."""
    if not isinstance(key, str):
        raise InvalidRequest(f"{what} must be a str, not {type(key).__name__}")
    try:
        return key.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError as error:
        raise InvalidRequest(f"{what} cannot be encoded as UTF-8: {error.reason}") from error


def check_data(value: Data | int) -> Data:
    """Return `value`. Raises `InvalidRequest` for a type that would not be read back as it was written."""
    if not isinstance(value, Data):
        raise InvalidRequest(f"a value must be bytes or str, not {type(value).__name__}")
    return value


def lease_id(lease: LeaseOperations | int | None) -> int:
    """Return the id of `lease`, or 0 for none."""
    if isinstance(lease, LeaseOperations):
        return lease.id
    if lease is not None and type(lease) is not int:
        raise InvalidRequest(f"lease must be a Lease or its id, not {type(lease).__name__}")
    return lease or 0


def bounds(key: str, end: str | None, *, exact: bool) -> tuple[bytes, bytes]:
    """Return the start and the exclusive end of a range: up to `end`, only `key`, or all keys with the prefix `key`.

    An empty end means no upper bound.
    """
    start = key_bytes(key)
    if end is not None:
        return start, key_bytes(end)
    if exact:
        return start, start + b"\0"
    stem = start.rstrip(b"\xff")
    return start, stem[:-1] + bytes([stem[-1] + 1]) if stem else b""


def condition_words(condition: If) -> list[Value]:
    """Return the arguments of RAFTKV.REGISTRY.TXN for `condition`."""
    if not isinstance(condition, If):
        raise InvalidRequest(f"a condition must be an If, not {type(condition).__name__}")
    if condition.field not in _TARGETS or condition.operator not in _OPERATORS:
        raise InvalidRequest(f"{condition} must compare one of {', '.join(_TARGETS)} with ==, !=, < or >")
    operand = check_data(condition.operand) if condition.field == "value" else condition.operand
    return ["IF", key_bytes(condition.key), _TARGETS[condition.field], _OPERATORS[condition.operator], operand]


def step_words(step: Step) -> list[Value]:
    """Return the arguments of RAFTKV.REGISTRY.TXN for `step`, without THEN or ELSE."""
    match step:
        case Put():
            return ["PUT", key_bytes(step.key), check_data(step.value), lease_id(step.lease)]
        case Delete():
            return ["DELETE", *bounds(step.key, step.end, exact=not step.prefix)]
        case Range():
            return ["RANGE", *bounds(step.prefix, step.end, exact=step.exact)]
    raise InvalidRequest(f"a step must be a Put, Delete or Range, not {type(step).__name__}")


def step_result(step: Step, reply: Any, revision: int) -> Entries | int | None:
    """Convert the reply to `step` of a transaction that ended at `revision`."""
    if isinstance(step, Range):
        return Entries(map(entry_of, reply[1]), revision, bool(reply[0]))
    return reply if isinstance(step, Delete) else None


def entry_of(row: list[Any]) -> Entry:
    """Convert an entry of a reply."""
    return Entry(row[0].decode("utf-8", "surrogateescape"), *row[1:])


def event_of(row: list[Any]) -> Event:
    """Convert an event of a reply."""
    key, value, create_revision, revision, version, lease = row
    text = key.decode("utf-8", "surrogateescape")
    return Event("put" if version else "delete", text, value, revision, create_revision, version, lease)
