"""The three scripts of redis-py's `Lock`, as commands, which EVAL and EVALSHA (`kv.commands.scripting`) come to.

A lock is a string key whose value is the token of its owner. Each script first compares the token, and
answers 0 if it is not the owner's; else it changes the key and answers 1:

- release deletes the key;
- extend adds milliseconds to the time that the key has left, or, unless its third argument is 0, makes them the time that it has left. It
  answers 0 of a key that stays for ever;
- reacquire makes its second argument the time that the key has left.

When no time would be left, the last two delete the lock, and those of redis-py 8.2 and later leave it as it is.

Errors are those of Redis, which names the script and its line. What is added has to be an integer; Redis also takes what C calls a number.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, NoReturn

from raftkv.kv.arguments import INT64_MAX, NOT_AN_INTEGER, integer, parse_integer
from raftkv.kv.command import Command, Write
from raftkv.kv.encoding import Value
from raftkv.kv.keyspace import Changes
from raftkv.kv.keyspace_values import string_of
from raftkv.kv.replies import CommandError, Reply, fail

RELEASE: Final = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
EXTEND: Final = "f335028e570b0f7f958d558097d9857b8dd9b09b"
REACQUIRE: Final = "86adac77e1e4eac7090cbbe12386ad98a2b4124c"
DELETING_EXTEND: Final = "a4e8783852e6b949f9ef3a97212805108459a890"
DELETING_REACQUIRE: Final = "1cac51482acf5858da00f6d685d68f886cd6b6b2"
"""Those of redis-py before 8.2."""

_NO_ARGUMENT: Final = "Lua redis lib command arguments must be strings or integers"
_EXACT: Final = 10.0**17
"""From here on a number of the scripts is no integer when it is written down."""


class _OwnerOnly(Write, frozen=True, array_like=True, gc=False):
    """A change of the lock at `key` that only the owner of `token` may make. None is what was not given."""

    key: bytes
    token: bytes | None

    def _held(self, changes: Changes, script: str) -> Value | None:
        """The lock, if it is the owner's."""
        value = changes.value(self.key)
        try:
            owner = None if value is None else string_of(value)
        except CommandError as error:
            _refuse(error.failure.message, script, 2, error.failure.code)
        return None if owner is None or owner != self.token else value

    def _keep(self, changes: Changes, value: Value, ttl_ms: int) -> Reply:
        """Let the lock live for `ttl_ms` from now."""
        due_ms = changes.clock_ms + ttl_ms
        if due_ms <= changes.clock_ms:
            changes.delete(self.key, value)
        else:
            changes.put(self.key, value.type, value.data, due_ms, value)
        return 1


class ReleaseLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=180):
    """Release."""

    def apply(self, changes: Changes) -> Reply:
        value = self._held(changes, RELEASE)
        if value is None:
            return 0
        changes.delete(self.key, value)
        return 1


class ExtendLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=181):
    """Extend."""

    ttl: bytes | None
    replace: bool
    deletes: bool = True

    def apply(self, changes: Changes) -> Reply:
        script, line = (DELETING_EXTEND, 18) if self.deletes else (EXTEND, 21)
        value = self._held(changes, script)
        if value is None or not value.expiry_ms:
            return 0
        ttl = self.ttl if self.replace else self._sum(value.expiry_ms - changes.clock_ms, script, line)
        if not self.deletes and _number(ttl, script, 18, "nil with number") <= 0:
            return 1
        return self._keep(changes, value, _milliseconds(ttl, changes, script, line))

    def _sum(self, left_ms: int, script: str, line: int) -> bytes:
        """The time that is left and what is added, as the script writes it down."""
        amount = None if self.ttl is None else parse_integer(self.ttl)
        if amount is None:
            kind = "nil" if self.ttl is None else "string"
            _refuse(f"user_script:16: attempt to perform arithmetic on field '?' (a {kind} value)", script, 16)
        total = float(amount) + left_ms
        if abs(total) >= _EXACT:
            _refuse(NOT_AN_INTEGER, script, line)
        return b"%d" % int(total)


class ReacquireLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=182):
    """Reacquire."""

    ttl: bytes | None
    deletes: bool = True

    def apply(self, changes: Changes) -> Reply:
        script, line = (DELETING_REACQUIRE, 6) if self.deletes else (REACQUIRE, 7)
        value = self._held(changes, script)
        if value is None:
            return 0
        if not self.deletes and _number(self.ttl, script, 6, "number with nil") <= 0:
            return 1
        return self._keep(changes, value, _milliseconds(self.ttl, changes, script, line))


def _number(ttl: bytes | None, script: str, line: int, kinds: str) -> float:
    """What a script compares with 0 at `line`. What is no number for it is nil there, and `kinds` says what cannot be compared then."""
    try:
        return float(ttl or b"")
    except ValueError:
        _refuse(f"user_script:{line}: attempt to compare {kinds}", script, line)


def _milliseconds(ttl: bytes | None, changes: Changes, script: str, line: int) -> int:
    """What PEXPIRE, at `line` of `script`, makes of its argument."""
    if ttl is None:
        _refuse(_NO_ARGUMENT, script, line)
    try:
        number = integer(ttl)
    except CommandError as error:
        _refuse(error.failure.message, script, line)
    if changes.clock_ms + number > INT64_MAX:
        _refuse("invalid expire time in 'pexpire' command", script, line)
    return number


def _refuse(message: str, script: str, line: int, code: str = "ERR") -> NoReturn:
    fail(f"{message} script: {script}, on @user_script:{line}.", code)


def _lock(script: str, keys: Sequence[bytes]) -> bytes:
    """The key of the lock."""
    return keys[0] if keys else _refuse(_NO_ARGUMENT, script, 2)


def _release(script: str, keys: Sequence[bytes], args: Sequence[bytes]) -> Command:
    return ReleaseLock(_lock(script, keys), _argument(args, 0))


def _extend(script: str, keys: Sequence[bytes], args: Sequence[bytes]) -> Command:
    replace, deletes = _argument(args, 2) != b"0", script == DELETING_EXTEND
    return ExtendLock(_lock(script, keys), _argument(args, 0), _argument(args, 1), replace, deletes)


def _reacquire(script: str, keys: Sequence[bytes], args: Sequence[bytes]) -> Command:
    return ReacquireLock(_lock(script, keys), _argument(args, 0), _argument(args, 1), script == DELETING_REACQUIRE)


def _argument(args: Sequence[bytes], number: int) -> bytes | None:
    return args[number] if number < len(args) else None


SCRIPTS: Final[dict[str, Callable[[str, Sequence[bytes], Sequence[bytes]], Command]]] = {
    RELEASE: _release,
    **dict.fromkeys((EXTEND, DELETING_EXTEND), _extend),
    **dict.fromkeys((REACQUIRE, DELETING_REACQUIRE), _reacquire),
}
"""Each script by its SHA1: what makes a command of that, its keys and its arguments."""

COMMANDS: Final = (ReleaseLock, ExtendLock, ReacquireLock)
