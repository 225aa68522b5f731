"""Native implementations of the three Lua scripts of redis-py's `Lock`, for replaying entries of version 1.

A lock is a string key that holds its owner's token. Each script replies 0 if the given token does not match. Otherwise
it acts and replies 1:

- release deletes the key;
- extend adds milliseconds to the remaining TTL, or replaces the TTL unless its third argument is 0. It replies 0 for a
  key without a TTL;
- reacquire sets the TTL to its second argument.

If the new TTL is 0 or less, extend and reacquire delete the lock before redis-py 8.2, and leave it unchanged from 8.2
on.

Errors match Redis's, including the script's SHA1 and line number. The amount added must be an integer, whereas Redis
accepts any number that C can parse.
"""

from typing import ClassVar, Final, NoReturn

from raftkv.kv.arguments import INT64_MAX, NOT_AN_INTEGER, integer, parse_integer
from raftkv.kv.command import Write
from raftkv.kv.replies import CommandError, Reply, fail
from raftkv.kv.rows.encoding import Value
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.state.keyspace_values import string_of

RELEASE: Final = "c3f8721cbb97f72bc19e972846bd7aaf91901658"
EXTEND: Final = "f335028e570b0f7f958d558097d9857b8dd9b09b"
REACQUIRE: Final = "86adac77e1e4eac7090cbbe12386ad98a2b4124c"
DELETING_EXTEND: Final = "a4e8783852e6b949f9ef3a97212805108459a890"
DELETING_REACQUIRE: Final = "1cac51482acf5858da00f6d685d68f886cd6b6b2"
"""The DELETING variants are the scripts of redis-py before 8.2."""

_NO_ARGUMENT: Final = "Lua redis lib command arguments must be strings or integers"
_EXACT: Final = 10.0**17
"""Lua formats numbers from this size on with an exponent, so they are no longer valid integers."""


class _OwnerOnly(Write, frozen=True, array_like=True, gc=False):
    """A change to the lock at `key` that requires the owner's `token`. A missing argument is None."""

    grows = False

    key: bytes
    token: bytes | None

    def _held(self, changes: Changes, script: str) -> Value | None:
        """Return the lock's value if the token matches, otherwise None."""
        value = changes.value(self.key)
        try:
            owner = None if value is None else string_of(value)
        except CommandError as error:
            _refuse(error.failure.message, script, 2, error.failure.code)
        return None if owner is None or owner != self.token else value

    def _keep(self, changes: Changes, value: Value, ttl_ms: int) -> Reply:
        """Set the lock's TTL to `ttl_ms`, deleting the lock if that is 0 or less."""
        due_ms = changes.clock_ms + ttl_ms
        if due_ms <= changes.clock_ms:
            changes.delete(self.key, value)
        else:
            changes.put(self.key, value.type, value.data, due_ms, value)
        return 1


class ReleaseLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=180):
    """The release script."""

    logged_as: ClassVar[str] = "EVAL"

    def apply(self, changes: Changes) -> Reply:
        value = self._held(changes, RELEASE)
        if value is None:
            return 0
        changes.delete(self.key, value)
        return 1


class ExtendLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=181):
    """The extend script."""

    logged_as: ClassVar[str] = "EVAL"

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
        """Add `self.ttl` to the remaining TTL, and format the sum as Lua would."""
        amount = None if self.ttl is None else parse_integer(self.ttl)
        if amount is None:
            kind = "nil" if self.ttl is None else "string"
            _refuse(f"user_script:16: attempt to perform arithmetic on field '?' (a {kind} value)", script, 16)
        total = float(amount) + left_ms
        if abs(total) >= _EXACT:
            _refuse(NOT_AN_INTEGER, script, line)
        return b"%d" % int(total)


class ReacquireLock(_OwnerOnly, frozen=True, array_like=True, gc=False, tag=182):
    """The reacquire script."""

    logged_as: ClassVar[str] = "EVAL"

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
    """Convert `ttl` for the script's comparison with 0 at `line`. A non-number is nil in Lua; `kinds` completes that
    error text."""
    try:
        return float(ttl or b"")
    except ValueError:
        _refuse(f"user_script:{line}: attempt to compare {kinds}", script, line)


def _milliseconds(ttl: bytes | None, changes: Changes, script: str, line: int) -> int:
    """Parse `ttl` as the PEXPIRE call at `line` of `script` would."""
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
