"""Decides whether a user may make a request. The decisions and their texts are those of Redis 7.0.

A request is allowed if one selector of the user allows its command and all its keys and channels. The commands inside a
wrapper such as RAFTKV.ONCE are each decided separately, as those of a transaction are.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final, Literal

from msgspec import Struct

from raftkv.kv.acl import targets
from raftkv.kv.acl.users import ALL_CHANNELS, ALL_COMMANDS, Selector, User
from raftkv.kv.algorithms.glob import Pattern
from raftkv.kv.command import Trait
from raftkv.kv.commands.sort import pattern_option
from raftkv.kv.commands.table import find_subcommand, names_with, spec_of
from raftkv.kv.coordination.rows import prefix_end
from raftkv.kv.key_access import READ, Keys, Owners, every_key
from raftkv.kv.replies import CommandError, Failure

_ALWAYS_ALLOWED: Final = frozenset(map(bytes.decode, names_with(Trait.ALWAYS_ALLOWED)))
_PREFIX_PATTERN: Final = re.compile(rb"((?:[^*?\[\\]|\\.)*)\*+", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_MAX_DEPTH: Final = 3
"""RAFTKV.ONCE may wrap a transaction, in which RAFTKV.EXPECT wraps a read. Deeper nesting does not parse."""
_RELEVANCE: Final = {"command": 0, "key": 1, "channel": 2, "sort": 3}
_IN_SCRIPT: Final = {
    "command": "can't run this command or subcommand",
    "key": "can't access at least one of the keys mentioned in the command arguments",
    "channel": "can't publish to the channel mentioned in the command",
}


class Denial(Struct, frozen=True):
    """Why a request is refused.

    Attributes:
        reason: what the user may not use. "sort" stands for the keys that a pattern of SORT may name.
        object: the command, the key, the channel or the option of SORT.
        position: the place of that key or channel among the others.
    """

    reason: Literal["command", "key", "channel", "sort"]
    object: bytes
    position: int = 0

    @property
    def failure(self) -> Failure:
        """The reply to the request."""
        if self.reason == "sort":
            return Failure("ERR", f"{self.object.decode()} option of SORT denied due to insufficient ACL permissions.")
        if self.reason == "command":
            return Failure("NOPERM", f"this user has no permissions to run the '{self.object.decode()}' command")
        return Failure("NOPERM", f"this user has no permissions to access one of the {self.reason}s used as arguments")

    @property
    def in_script(self) -> Failure:
        """The error of the request when a script makes it."""
        if self.reason == "sort":
            return self.failure
        return Failure("ERR", f"The user executing the script {_IN_SCRIPT[self.reason]}")


def denial(user: User, request: Sequence[bytes], owners: Owners | None = None, depth: int = 0) -> Denial | None:
    """Return why `user` may not make `request`, or None if it may.

    An unknown command or a wrong number of arguments is not denied, because parsing refuses it. Without `owners`, a
    command that names a task or a lease by its id needs access to all keys.
    """
    if user.unrestricted:
        return None
    try:
        spec = spec_of(request)
    except CommandError:
        return None
    if spec.name not in _ALWAYS_ALLOWED:
        inner = find_subcommand(spec, request[1]) if spec.subcommands and len(request) > 1 else None
        name = spec.name if inner is None else f"{spec.name}|{inner.name}"
        shown = inner or spec
        keys = targets.keys_in(spec, shown, request, user.name, owners)
        denials = []
        for selector in user.selectors:
            if (found := _denied_by(selector, name, shown.categories, request, keys)) is None:
                break
            denials.append(found)
        else:
            return max(denials, key=lambda one: (_RELEVANCE[one.reason], one.position))
    if depth < _MAX_DEPTH:
        for member in targets.wrapped_in(spec, request):
            if (found := denial(user, member, owners, depth + 1)) is not None:
                return found
    return None


def may_read_key(user: User, key: bytes) -> bool:
    """Return whether the key rules of `user` allow reading `key`."""
    return any(_allows_keys(selector, Keys(key, READ)) for selector in user.selectors)


def may_subscribe(user: User, channel: bytes, *, is_pattern: bool) -> bool:
    """Return whether the channel rules of `user` allow an existing subscription."""
    return any(_allows_channel(selector, channel, is_pattern) for selector in user.selectors)


def _denied_by(
    selector: Selector, name: str, categories: tuple[str, ...], request: Sequence[bytes], keys: list[Keys]
) -> Denial | None:
    allowed, first_arguments = _command_access(selector, name, categories)
    if not allowed and not (len(request) > 1 and request[1].lower() in first_arguments):
        return Denial("command", name.encode())
    for position, each in enumerate(keys):
        if not _allows_keys(selector, each):
            return Denial("key", each.start if each.end is None else each.start + b"*", position)
    for position, channel in enumerate(targets.channels_in(name, request)):
        if not _allows_channel(selector, channel, name == "psubscribe"):
            return Denial("channel", channel, position)
    if name in ("sort", "sort_ro") and (option := pattern_option(request)) is not None:
        return None if _allows_keys(selector, every_key(READ)) else Denial("sort", option.encode())
    return None


@lru_cache(maxsize=4096)
def _command_access(selector: Selector, name: str, categories: tuple[str, ...]) -> tuple[bool, frozenset[bytes]]:
    """Return whether `selector` allows the command, and else the first arguments with which it does."""
    if selector.commands == ALL_COMMANDS:
        return True, frozenset()
    full = name.encode()
    matching = {b"@all", full, full.partition(b"|")[0], *(b"@" + one.encode() for one in categories)}
    allowed, first_arguments = False, set[bytes]()
    for each in selector.commands:
        if each[1:] in matching:
            allowed = each.startswith(b"+")
            first_arguments.clear()
        elif each.startswith(b"+%b|" % full):
            first_arguments.add(each[len(full) + 2 :])
    return allowed, frozenset(first_arguments)


@lru_cache(maxsize=4096)
def _compiled(pattern: bytes) -> Pattern:
    return Pattern(pattern)


def _allows_keys(selector: Selector, keys: Keys) -> bool:
    for pattern, access in selector.keys:
        if access & keys.access == keys.access and (
            _compiled(pattern).matches(keys.start) if keys.end is None else _covers(pattern, keys.start, keys.end)
        ):
            return True
    return False


def _covers(pattern: bytes, start: bytes, end: bytes) -> bool:
    """Return whether `pattern` matches every key of a range. Only a pattern of the form `prefix*` can."""
    found = _PREFIX_PATTERN.fullmatch(pattern)
    if found is None:
        return False
    prefix = _ESCAPE.sub(rb"\1", found[1])
    limit = prefix_end(prefix)
    return start.startswith(prefix) and (not limit or b"" < end <= limit)


def _allows_channel(selector: Selector, channel: bytes, is_pattern: bool) -> bool:
    if selector.channels == ALL_CHANNELS:
        return True
    return (
        channel in selector.channels
        if is_pattern
        else any(_compiled(one).matches(channel) for one in selector.channels)
    )
