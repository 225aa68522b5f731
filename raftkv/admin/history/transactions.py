"""The requests with which a rewind reads and writes, and the meaning of their replies."""

from collections.abc import Iterable
from itertools import chain
from typing import Any, Final

from raftkv.backup.history.protocol import REPLACE_ADVICE, KeyChange, Words
from raftkv.client.command import AnyCommand, Command, Kind
from raftkv.client.replies import as_is
from raftkv.errors import InvalidRequest, RaftkvError

CHANGED: Final = "it changed during the rewind"
KEY_CHANGED: Final = f"{CHANGED}; {REPLACE_ADVICE}"
ATTEMPTS: Final = 50

_REMOVALS: Final = (b"DEL", b"HDEL", b"SREM", b"ZREM", b"PERSIST", b"PEXPIREAT", b"RENAME")
_ROW_BYTES: Final = 24


def read(*words: bytes) -> AnyCommand:
    """Return a read whose reply is not converted."""
    return Command(words, Kind.READ, as_is)


def write(*words: bytes) -> AnyCommand:
    """Return a write whose reply is not converted."""
    return Command(words, Kind.WRITE, as_is)


def transaction(commands: Iterable[Words], key: bytes = b"", revision: int | None = None) -> AnyCommand:
    """Return a transaction. With a `revision`, it is applied only if `key` still has that."""
    watch = (b"0",) if revision is None else (b"1", key, b"%d" % revision)
    return write(b"RAFTKV.EXEC", *watch, *chain.from_iterable((b"%d" % len(words), *words) for words in commands))


def on(key: bytes, commands: Iterable[Words]) -> list[Words]:
    """Return the `commands` of a step with their `key`."""
    return [(words[0], key, *words[1:]) for words in commands]


def expiry(key: bytes, change: KeyChange) -> Words:
    """Return the command that gives `key` the TTL of `change`."""
    return (b"PEXPIREAT", key, b"%d" % change.expires_ms) if change.expires_ms else (b"PERSIST", key)


def growth_bytes(commands: Iterable[Words]) -> int:
    """Return about how much `commands` add to the state."""
    return sum(sum(map(len, words)) + _ROW_BYTES * len(words) for words in commands if words[0] not in _REMOVALS)


def checked(outcome: Any) -> Any:
    """Return a reply, or raise the first error in it."""
    for reply in outcome if isinstance(outcome, list) else [outcome]:
        if isinstance(reply, RaftkvError):
            raise reply
    return outcome


def problem_of(outcome: Any) -> str:
    """Return why a transaction did not do its work, or "". Raise if the cluster cannot be written at all."""
    try:
        return KEY_CHANGED if checked(outcome) is None else ""
    except InvalidRequest as error:
        return str(error)
