"""An overlay is one object as a transaction sees it: the snapshot, with the transaction's writes applied.

It understands the commands that the object's methods send, and reads as little as their replies need. A reply that no
method uses is 0, so that assignments and appends read nothing.

Invariant: a write that it queues cannot fail if the read set holds and the key has the right type, except for the limits
that undo a whole script.
"""

from typing import Any, Final

from raftkv.errors import InvalidRequest, ReplyError
from raftkv.kv.limits.size_limits import MAX_NAME_BYTES
from raftkv.objects.transactions.queries import MAX_CALL_WORDS, Args
from raftkv.objects.transactions.snapshot import Send, Snapshot

INT64: Final = range(-(1 << 63), 1 << 63)
_INT64_CHARACTERS: Final = 20


def unsupported(method: str, advice: str) -> InvalidRequest:
    """Return the error for a method that views lack."""
    return InvalidRequest(f"{method} cannot be part of a transaction; {advice}")


def parse_int64(text: bytes) -> int:
    """Parse an integer as a node does, or raise its `ReplyError`."""
    if len(text) <= _INT64_CHARACTERS and text.removeprefix(b"-").isdigit():
        number = int(text)
        if number in INT64 and b"%d" % number == text:
            return number
    raise ReplyError("ERR value is not an integer or out of range")


def check_name(what: str, name: bytes) -> None:
    """Raise `InvalidRequest` if a node would refuse `name` as a key, a field or a member."""
    if len(name) > MAX_NAME_BYTES:
        raise InvalidRequest(f"{what} has {len(name)} bytes, and cannot be longer than {MAX_NAME_BYTES} bytes")


class Overlay:
    """The object at `key`."""

    _send: Send
    _writes: list[Args]

    def __init__(self, key: bytes, snapshot: Snapshot) -> None:
        check_name("the object's name", key)
        self._key = key
        self._snapshot = snapshot

    async def run(self, args: Args, send: Send, writes: list[Args]) -> Any:
        """Return the reply to the command `args`, and add what the commit must send for it to `writes`."""
        self._send, self._writes = send, writes
        if args[0] == b"EVAL":
            return await self._edit(args[1].decode(), args[4:])
        if args[0] == b"DEL":
            self._write(b"DEL")
            self._clear()
            return 0
        return await self._answer(args[0], args[2:])

    def _clear(self) -> None:
        raise NotImplementedError

    async def _answer(self, name: bytes, words: Args) -> Any:
        raise unsupported(f"a method that sends {name.decode()}", "call it without using()")

    async def _edit(self, script: str, words: Args) -> Any:
        """Do what one of the `edit_scripts` does."""
        raise unsupported("a method that runs a script", "call it without using()")

    async def _read(self, name: bytes, *words: bytes) -> Any:
        [reply] = await self._snapshot.read([(name, self._key, *words)], self._send)
        return reply

    def _write(self, name: bytes, *words: bytes) -> None:
        for start in range(0, len(words) or 1, MAX_CALL_WORDS):
            self._writes.append((name, self._key, *words[start : start + MAX_CALL_WORDS]))


class CounterOverlay(Overlay):
    """A counter."""

    _written: bytes | None = None

    def _clear(self) -> None:
        self._written = b"0"

    async def _answer(self, name: bytes, words: Args) -> Any:
        match name, words:
            case b"GET", []:
                return await self._value()
            case b"SET", [value]:
                self._write(name, value)
                self._written = value
                return b"OK"
            case b"INCRBY", [amount]:
                total = parse_int64(await self._value()) + int(amount)
                if total not in INT64:
                    raise ReplyError("ERR increment or decrement would overflow")
                self._write(name, amount)
                self._written = b"%d" % total
                return total
        return await super()._answer(name, words)

    async def _value(self) -> bytes:
        value: bytes | None = self._written or await self._read(b"GET")
        return b"0" if value is None else value
