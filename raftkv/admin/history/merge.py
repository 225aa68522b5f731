"""Puts elements back into a collection that others are writing, without a copy of it.

Invariant: an element is written only if it is still as the plan found it. A transaction that watches the key ensures
that, but fails while the key is busy. Then missing elements are added with commands that overwrite nothing, and the
others go through a script. Where scripts are not allowed, their transaction is retried.
"""

from collections.abc import Callable, Iterable
from itertools import chain
from typing import Any, Final

from raftkv.admin.history.transactions import ATTEMPTS, checked, expiry, on, read, transaction, write
from raftkv.backup.history.protocol import Edit, Edits, Element, KeyChange, Push, Words, joined
from raftkv.client.command import AnyCommand
from raftkv.errors import ReplyError

# ARGV has 5 words for each edit: the name, then a value and an expiry as found and as wanted. Expiry -2 means absent.
_SCRIPTS: Final = {
    "hash": b"""
local key, made = KEYS[1], {}
for i = 1, #ARGV, 5 do
  local name, expiry = ARGV[i], ARGV[i + 4]
  local same = (redis.call('HGET', key, name) or '') == ARGV[i + 1]
    and redis.call('HPEXPIRETIME', key, 'FIELDS', 1, name)[1] == tonumber(ARGV[i + 2])
  if same and expiry == '-2' then
    redis.call('HDEL', key, name)
  elseif same then
    redis.call('HSET', key, name, ARGV[i + 3])
    if expiry ~= '-1' then redis.call('HPEXPIREAT', key, expiry, 'FIELDS', 1, name) end
  end
  made[#made + 1] = same and 1 or 0
end
return made""",
    "zset": b"""
local key, made = KEYS[1], {}
for i = 1, #ARGV, 5 do
  local score = redis.call('ZSCORE', key, ARGV[i])
  local same = score and (score == ARGV[i + 1] or tonumber(score) == (tonumber(ARGV[i + 1]) or false))
  if same and ARGV[i + 4] == '-2' then
    redis.call('ZREM', key, ARGV[i])
  elseif same then
    redis.call('ZADD', key, ARGV[i + 3], ARGV[i])
  end
  made[#made + 1] = same and 1 or 0
end
return made""",
}
_SCRIPT_EDITS: Final = 200
"""Other writes wait while a script runs."""


def commands_of(change: KeyChange, step: Edits | Push) -> list[Words]:
    """Return the commands that make `step`, whatever the key holds."""
    if isinstance(step, Push):
        return [(b"LPUSH" if step.left else b"RPUSH", change.key, *step.items)]
    return on(change.key, joined(words for edit in step.edits for words in edit.commands(change.kind)))


class Merger:
    """Makes the steps of `change`. `send` runs a pipeline. The methods raise the errors that it returns."""

    def __init__(self, send: Callable[[Iterable[AnyCommand]], list[Any]], change: KeyChange) -> None:
        self._send = send
        self._change = change
        self._key = change.key
        self._may_script = True

    def _run(self, command: AnyCommand) -> Any:
        return checked(self._send([command])[0])

    def make(self, step: Edits | Push) -> list[Edit]:
        """Make `step`, and return the edits that were left out because their elements have changed."""
        if isinstance(step, Edits) and self._change.kind != "set":
            return self._edit(step.edits)
        self._run(transaction(commands_of(self._change, step)))
        return []

    def set_expiry(self) -> None:
        """Give the key its old TTL, unless another client has set one meanwhile."""
        found_ms = self._change.found_expires_ms
        if self._change.expires_ms != found_ms and self._run(read(b"PEXPIRETIME", self._key)) == (found_ms or -1):
            self._run(write(*expiry(self._key, self._change)))

    def _edit(self, edits: list[Edit]) -> list[Edit]:
        left: list[Edit] = []
        for _ in range(ATTEMPTS):
            if not edits:
                break
            revision, present = self._read([edit.name for edit in edits])
            left += [edit for edit in edits if present[edit.name] not in (edit.found, edit.wanted)]
            edits = [edit for edit in edits if present[edit.name] == edit.found]
            commands = commands_of(self._change, Edits(edits, last=True))
            if not edits or self._run(transaction(commands, self._key, revision)) is not None:
                return left
            left += self._add([*filter(_is_addition, edits)])
            edits = [edit for edit in edits if not _is_addition(edit)]
            while edits and (made := self._script(edits[:_SCRIPT_EDITS])):
                left += [edit for edit, is_made in zip(edits, made, strict=False) if not is_made]
                del edits[:_SCRIPT_EDITS]
        return left + edits

    def _read(self, names: list[bytes]) -> tuple[int, dict[bytes, Element | None]]:
        """Return the key's revision, and its elements `names` at that revision or later."""
        key, revisions = self._key, read(b"RAFTKV.REVISIONS", self._key)
        if self._change.kind == "zset":
            [revision], scores = checked(self._send([revisions, read(b"ZMSCORE", key, *names)]))
            found = [None if score is None else (b"%r" % float(score), 0) for score in scores]
        else:
            expiries = read(b"HPEXPIRETIME", key, b"FIELDS", b"%d" % len(names), *names)
            [revision], values, times = checked(self._send([revisions, read(b"HMGET", key, *names), expiries]))
            found = [None if value is None else (value, max(ms, 0)) for value, ms in zip(values, times, strict=True)]
        return revision, dict(zip(names, found, strict=True))

    def _add(self, edits: list[Edit]) -> list[Edit]:
        """Add missing elements, and return those that exist by now."""
        pairs = [(edit.name, edit.wanted[0]) for edit in edits if edit.wanted]
        is_hash = self._change.kind == "hash"
        commands = [(b"HSETNX", name, value) if is_hash else (b"ZADD", b"NX", value, name) for name, value in pairs]
        added = self._run(transaction(on(self._key, commands))) if edits else []
        return [edit for edit, is_added in zip(edits, added, strict=True) if not is_added]

    def _script(self, edits: list[Edit]) -> list[int]:
        """Return whether each of `edits` was made, or nothing if the script was refused."""
        arguments = chain.from_iterable((edit.name, *_words(edit.found), *_words(edit.wanted)) for edit in edits)
        script = write(b"EVAL", _SCRIPTS[self._change.kind], b"1", self._key, *arguments)
        try:
            return [*self._run(script)] if self._may_script else []
        except ReplyError:
            self._may_script = False
            return []


def _is_addition(edit: Edit) -> bool:
    return edit.found is None and edit.wanted is not None and not edit.wanted[1]


def _words(element: Element | None) -> Words:
    return (b"", b"-2") if element is None else (element[0], b"%d" % (element[1] or -1))
