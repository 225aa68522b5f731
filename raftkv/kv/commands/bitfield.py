"""Integers of any width inside of a string: BITFIELD, BITFIELD_RO. The first bit is the highest of the first byte.

A request is a row of steps, done in order on one string, which is written anew once if it has changed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final, Literal

from msgspec import Meta, Struct

from raftkv.kv.arguments import INT64_MAX, INT64_MIN, SYNTAX_ERROR, integer, parse_integer
from raftkv.kv.command import Command, Read, Write, machine_spec
from raftkv.kv.commands.string_ranges import BOUNDED, check_length
from raftkv.kv.encoding import STRING
from raftkv.kv.keyspace import Changes, Keyspace
from raftkv.kv.keyspace_values import string_of
from raftkv.kv.replies import Reply, fail

_BITS: Final = 8 * (512 << 20)
"""Redis knows no field that begins from here on."""
_STEPS_SHIFT: Final = 3
"""So many steps of a request, as a power of two, cost one of the budget."""


class Field(Struct, frozen=True, array_like=True, gc=False):
    """An integer of `bits` bits, the first of which is `offset`."""

    offset: Annotated[int, Meta(ge=0, lt=_BITS)]
    bits: Annotated[int, Meta(ge=1, le=64)]
    signed: bool

    @property
    def end(self) -> int:
        """How many bytes a string has that holds it."""
        return (self.offset + self.bits + 7) // 8

    def read(self, data: bytes | bytearray) -> int:
        """The integer in `data`, which is taken to go on with zeros."""
        first = self.offset // 8
        around = int.from_bytes(data[first : self.end].ljust(self.end - first, b"\0"))
        return self.cut(around >> 8 * self.end - self.offset - self.bits)

    def write(self, data: bytearray, number: int) -> None:
        """Put `number` into `data`, which is long enough."""
        first, shift = self.offset // 8, 8 * self.end - self.offset - self.bits
        mask = (1 << self.bits) - 1
        around = int.from_bytes(data[first : self.end]) & ~(mask << shift) | (number & mask) << shift
        data[first : self.end] = around.to_bytes(self.end - first)

    def cut(self, number: int) -> int:
        """What is left of `number` in so many bits."""
        number &= (1 << self.bits) - 1
        return number - (1 << self.bits) if self.signed and number >> self.bits - 1 else number


class Step(Struct, frozen=True, array_like=True, gc=False):
    """GET, SET to `amount` or INCRBY `amount` of a field; `overflow` says what becomes of a number that does not fit."""

    field: Field
    operation: Literal["get", "set", "incrby"] = "get"
    amount: Annotated[int, Meta(ge=INT64_MIN, le=INT64_MAX)] = 0
    overflow: Literal["wrap", "sat", "fail"] = "wrap"

    def apply(self, data: bytearray) -> int | None:
        """Change `data`; what was there for SET, what is there now for the others, None where the number did not fit."""
        field = self.field
        before = field.read(data)
        if self.operation == "get":
            return before
        number = self.amount + (before if self.operation == "incrby" else 0)
        if self.operation == "set" and not field.signed:
            number %= 2**64  # below 0 is taken for a large number, as in Redis
        fitting = field.cut(number)
        if fitting != number:
            if self.overflow == "fail":
                return None
            if self.overflow == "sat":
                least = -(1 << field.bits - 1) if field.signed else 0
                fitting = least if number < least else least + (1 << field.bits) - 1
        field.write(data, fitting)
        return before if self.operation == "set" else fitting


class ReadFields(Read, frozen=True, array_like=True, gc=False, tag=49):
    """BITFIELD_RO: the integers."""

    key: bytes
    fields: tuple[Field, ...]

    def read(self, keys: Keyspace) -> Reply:
        data = keys.string(self.key) or b""
        return [field.read(data) for field in self.fields]


class ChangeFields(Write, frozen=True, array_like=True, gc=False, tag=50):
    """BITFIELD: what each step answers."""

    key: bytes
    steps: tuple[Step, ...]

    def apply(self, changes: Changes) -> Reply:
        before = changes.value(self.key)
        old = b"" if before is None else string_of(before)
        size = max((step.field.end for step in self.steps if step.operation != "get"), default=0)
        check_length(size, old)
        changes.budget.step(len(self.steps) >> _STEPS_SHIFT)
        data = bytearray(old.ljust(size, b"\0"))
        replies: list[Reply] = [step.apply(data) for step in self.steps]
        if data != old:
            changes.put_anew(self.key, STRING, bytes(data), 0 if before is None else before.expiry_ms, before)
        return replies


def _field(kind: bytes, offset: bytes) -> Field:
    bits = parse_integer(kind[1:].partition(b"\0")[0])
    signed = kind[:1] == b"i"
    if kind[:1] not in (b"i", b"u") or bits is None or not 1 <= bits <= (64 if signed else 63):
        fail("Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.")
    number = parse_integer(offset.removeprefix(b"#"))
    if number is not None and offset.startswith(b"#"):
        number *= bits
    if number is None or not 0 <= number < _BITS:
        fail("bit offset is not an integer or out of range")
    return Field(number, bits, signed)


def _steps(args: Sequence[bytes]) -> list[Step]:
    steps: list[Step] = []
    overflow: Literal["wrap", "sat", "fail"] = "wrap"
    at = 0
    while at < len(args):
        left = len(args) - at - 1
        match args[at].lower():
            case b"get" if left >= 2:
                steps.append(Step(_field(args[at + 1], args[at + 2])))
                at += 3
            case b"set" if left >= 3:
                steps.append(Step(_field(args[at + 1], args[at + 2]), "set", integer(args[at + 3]), overflow))
                at += 4
            case b"incrby" if left >= 3:
                steps.append(Step(_field(args[at + 1], args[at + 2]), "incrby", integer(args[at + 3]), overflow))
                at += 4
            case b"overflow" if left >= 1:
                overflow = _overflow(args[at + 1])
                at += 2
            case _:
                fail(SYNTAX_ERROR)
    return steps


def _overflow(word: bytes) -> Literal["wrap", "sat", "fail"]:
    match word.lower():
        case b"wrap":
            return "wrap"
        case b"sat":
            return "sat"
        case b"fail":
            return "fail"
        case _:
            return fail("Invalid OVERFLOW type specified")


def _parse_read(args: Sequence[bytes]) -> Command:
    steps = _steps(args[2:])
    if any(step.operation != "get" for step in steps):
        fail("BITFIELD_RO only supports the GET subcommand")
    return ReadFields(args[1], tuple(step.field for step in steps))


SPECS: Final = (
    machine_spec(
        "bitfield",
        -2,
        lambda args: ChangeFields(args[1], tuple(_steps(args[2:]))),
        "Get, set and increment integers of any width in the value of a key",
        "bitmap",
        "write denyoom",
        differs=f"{BOUNDED}; with `OVERFLOW SAT`, `SET` to a number near -2^63 leaves the least one, in Redis the greatest",
    ),
    machine_spec(
        "bitfield_ro", -2, _parse_read, "Get integers of any width in the value of a key", "bitmap", "readonly fast"
    ),
)

COMMANDS: Final = (ReadFields, ChangeFields)
