"""Writes the old values of keys with ordinary commands, through a client that survives the loss of any node.

Invariants:

- Unless the plan is to replace keys whatever they hold, nothing is overwritten or deleted that the plan has not seen.
  A write watches the revision that the key had then, or checks its elements (`merge`).
- A whole value of several steps is built in a key with a TTL, which is deleted if the rewind gives up.
"""

import secrets
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from raftkv.admin.history.merge import Merger, commands_of
from raftkv.admin.history.outcomes import Outcomes
from raftkv.admin.history.pushed import PushedSteps
from raftkv.admin.history.quota import Quota
from raftkv.admin.history.transactions import (
    ATTEMPTS,
    KEY_CHANGED,
    checked,
    expiry,
    growth_bytes,
    on,
    problem_of,
    read,
    transaction,
    write,
)
from raftkv.admin.shards.keys import name_beside, revisions_of
from raftkv.backup.history.protocol import (
    MAX_LEFT_NAMES,
    STAGING_PREFIX,
    Edits,
    KeyChange,
    Push,
    Step,
    StreamEnd,
    Strings,
    Words,
)
from raftkv.client import Client
from raftkv.client.command import AnyCommand
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError

_BATCH_KEYS = 250
_BATCH_STRINGS: Final = 2
_BATCH_BYTES: Final = 1 << 20
_STAGING_TTL: Final = b"600000"

Steps = Iterator[tuple[int, Step | Edits | Push]]
"""The steps of one key, each with its number in the plan."""


class _Write(NamedTuple):
    """One transaction that makes all of a change. If the key has changed, `step` can still be merged into it."""

    number: int
    change: KeyChange
    commands: list[Words]
    revision: int
    step: Edits | Push | None = None


class KeyWriter:
    """Puts back keys of the database of `client`, and adds each outcome to `outcomes`."""

    def __init__(self, client: Client[bytes], quota: Quota, outcomes: Outcomes, *, resumed: bool) -> None:
        self._client = client
        self._quota = quota
        self._outcomes = outcomes
        self._resumed = resumed
        self._overwrites = outcomes.found.replace
        self._batch: list[_Write] = []
        self._strings: list[tuple[int, Strings]] = []
        self._batch_bytes = 0
        self._full_bytes = min(_BATCH_BYTES, quota.batch_bytes)

    def add_strings(self, number: int, strings: Strings) -> None:
        """Create `strings`, the item `number` of the plan, by the next `flush`."""
        self._strings.append((number, strings))
        self._added(growth_bytes([(b"MSET", *strings.keys, *strings.values)]))

    def add(self, number: int, change: KeyChange, steps: Steps) -> None:
        """Make `change`, the item `number` of the plan, by the next `flush`."""
        key, step = change.key, None
        if change.action == "delete":
            commands: list[Words] = [(b"DEL", key)]
        elif not (first := next(steps))[1].last:
            self.flush()
            (self._merge if change.in_place else self._stage)(number, change, chain([first], steps))
            return
        elif isinstance(first[1], Step):
            may_exist = change.action == "replace" or self._overwrites
            commands = [(b"DEL", key)] if may_exist and not change.in_place and change.kind != "string" else []
            commands += on(key, first[1].commands)
            if change.expires_ms or change.in_place:
                commands.append(expiry(key, change))
        else:
            step = first[1]
            commands = commands_of(change, _as_it_grew(step))
            if change.expires_ms != change.found_expires_ms:
                commands.append(expiry(key, change))
        self._batch.append(_Write(number, change, commands, change.revision, step))
        self._added(growth_bytes(commands))

    def _added(self, size: int) -> None:
        self._batch_bytes += size
        if (
            len(self._batch) >= _BATCH_KEYS
            or len(self._strings) >= _BATCH_STRINGS
            or self._batch_bytes >= self._full_bytes
        ):
            self.flush()

    def flush(self) -> None:
        """Make the changes that were added."""
        self._quota.take(self._batch_bytes)
        batch, strings = self._batch, self._strings
        self._batch, self._strings, self._batch_bytes = [], [], 0
        if strings:
            outcomes = self._send(self._creation(item) for _, item in strings)
            for (number, item), outcome in zip(strings, outcomes, strict=True):
                self._finish_strings(number, item, outcome)
        for planned in batch:
            if isinstance(planned.step, Push):
                self._outcomes.begin(planned.number + 1)
        self._commit(batch)

    # Strings.

    def _creation(self, strings: Strings) -> AnyCommand:
        if any(strings.expires_ms):
            return transaction(self._set_commands(strings))
        pairs = chain.from_iterable(zip(strings.keys, strings.values, strict=True))
        return write(b"MSET" if self._overwrites else b"MSETNX", *pairs)

    def _set_commands(self, strings: Strings) -> Iterator[Words]:
        for key, value, expires_ms in zip(strings.keys, strings.values, strings.expires_ms, strict=True):
            options = [b"PXAT", b"%d" % expires_ms] if expires_ms else []
            yield b"SET", key, value, *options, *([] if self._overwrites else [b"NX"])

    def _finish_strings(self, number: int, strings: Strings, outcome: Any) -> None:
        if not isinstance(outcome, list) and (problem_of(outcome) or not outcome):  # one key has stopped them all
            outcome = self._send(write(*words) for words in self._set_commands(strings))
        replies = zip(strings.keys, outcome, strict=True) if isinstance(outcome, list) else ()
        problems = {key: problem for key, reply in replies if (problem := problem_of(reply))}
        if existing := [key for key, problem in problems.items() if problem == KEY_CHANGED and self._resumed]:
            wanted = dict(zip(strings.keys, strings.values, strict=True))
            for key, value in zip(existing, self._send(read(b"GET", key) for key in existing), strict=True):
                if value == wanted[key]:  # the interrupted run did not get its reply
                    del problems[key]
        self._outcomes.add_strings(number, strings, problems)

    # Changes of one write.

    def _commit(self, batch: list[_Write]) -> None:
        for attempts_left in reversed(range(ATTEMPTS)):
            if not batch:
                return
            outcomes = self._send(
                transaction(planned.commands, planned.change.key, None if self._overwrites else planned.revision)
                for planned in batch
            )
            changed = []
            # Errors come last, so that all that was made is reported before one is raised.
            for planned, outcome in sorted(
                zip(batch, outcomes, strict=True), key=lambda pair: isinstance(pair[1], Exception)
            ):
                if outcome is None and attempts_left:
                    changed.append(planned)
                else:
                    self._outcomes.add(planned.number, planned.change, problem_of(outcome))
            batch = self._still_missing(changed) if changed else []

    def _still_missing(self, writes: list[_Write]) -> list[_Write]:
        """Finish the `writes` whose keys have changed, and return those to try again.

        The revision of a missing key also changes when some other is deleted.
        """
        revisions = revisions_of(self._client, [planned.change.key for planned in writes])
        again = []
        for planned, revision in zip(writes, revisions, strict=True):
            if planned.step is not None:
                self._merge(planned.number, planned.change, iter([(planned.number + 1, planned.step)]), is_paid=True)
            elif self._resumed and revision >= 0 and self._is_made(planned):
                self._outcomes.add(planned.number, planned.change, "")
            elif revision < 0 and (planned.revision < 0 or planned.change.action == "delete"):
                again.append(planned._replace(revision=revision))
            else:
                end = planned.change.end
                self._outcomes.add(
                    planned.number, planned.change, self._commit_stream(planned, end) if end else KEY_CHANGED
                )
        return again

    def _is_made(self, planned: _Write) -> bool:
        """Return whether the key is what `planned` would make it, as after a run that ended before the reply."""
        change, last = planned.change, planned.commands[-1]
        if change.action == "delete" or change.in_place:
            return False
        if change.kind == "string":
            value = next(words[2] for words in planned.commands if words[0] == b"SET")
            return bool(self._send([read(b"GET", change.key)]) == [value])
        staged = last[1] if last[0] == b"RENAME" else self._staging_key(change.key)
        commands: list[Words] = [(b"DUMP", staged), (b"DUMP", change.key)]
        if last[0] != b"RENAME":
            commands = [*((words[0], staged, *words[2:]) for words in planned.commands), *commands, (b"DEL", staged)]
        [replies] = self._send([transaction(commands)])
        if problem_of(replies):
            return False
        built, found = (reply for words, reply in zip(commands, replies, strict=True) if words[0] == b"DUMP")
        return bool(built == found)

    def _commit_stream(self, planned: _Write, end: StreamEnd) -> str:
        """Make `planned` together with the entries that have been appended since. Return its problem, or ""."""
        key = planned.change.key
        is_staged = planned.commands[-1][0] == b"RENAME"
        commands: list[Words] = [*planned.commands] if is_staged else [(b"DEL", key), *planned.commands]
        last, length = end.last, end.length
        for _ in range(ATTEMPTS):
            reads = (
                (b"RAFTKV.REVISIONS", key),
                (b"XLEN", key),
                (b"XINFO", b"GROUPS", key),
                (b"XRANGE", key, b"(" + last, b"+"),
            )
            if problem_of(replies := self._send(read(*words) for words in reads)):
                break
            [revision], found_length, groups, entries = replies
            if groups or end.groups:  # a revision does not show what they have done meanwhile
                break
            commands += [(b"XADD", key, entry_id, *fields) for entry_id, fields in entries]
            last, length = entries[-1][0] if entries else last, length + len(entries)
            if (
                found_length == length
                and (outcome := self._send([transaction(commands, key, revision)])[0]) is not None
            ):
                return problem_of(outcome)
        return KEY_CHANGED

    # Changes of several writes.

    def _merge(self, number: int, change: KeyChange, steps: Steps, *, is_paid: bool = False) -> None:
        merger, counts = Merger(self._send, change), replace(change.elements)
        pushed = PushedSteps(self._send, change.key)
        problem = ""
        try:
            for step_number, step in cast("Iterator[tuple[int, Edits | Push]]", steps):
                self._quota.take(0 if is_paid else growth_bytes(commands_of(change, step)))
                is_made = False
                if isinstance(step, Push):
                    is_made = self._resumed and pushed.is_made(step, was_begun=self._outcomes.was_begun(step_number))
                    self._outcomes.begin(step_number)
                left = [] if is_made else merger.make(step)
                for edit in left:
                    counts.count(edit, -1)
                counts.left += len(left)
                names = (*change.left_names, *(edit.name for edit in left))
                change = replace(change, left_names=names[:MAX_LEFT_NAMES])
                merger.set_expiry()
                if not (left or step.last):
                    self._outcomes.finish(step_number)
        except InvalidRequest as error:
            has_other_type = isinstance(error, ReplyError) and error.code == "WRONGTYPE"
            problem = KEY_CHANGED if has_other_type else str(error)
        self._outcomes.add(number, replace(change, elements=counts), problem)

    def _stage(self, number: int, change: KeyChange, steps: Steps) -> None:
        if not self._quota.wait_for(change.copy_bytes):
            self._outcomes.add(
                number, change, f"the quota has no space for a copy of {change.copy_bytes:,} bytes; raise it"
            )
            return
        staged = self._staging_key(change.key)
        renew = b"PEXPIRE", staged, _STAGING_TTL
        try:
            for count, (_, step) in enumerate(steps):
                commands = on(staged, cast("Step", step).commands)
                self._quota.take(growth_bytes(commands))
                if not checked(self._send([transaction([renew, *commands, renew])])[0])[0] and count:
                    raise InvalidRequest("its copy was deleted meanwhile")
            commands = [expiry(staged, change), (b"RENAME", staged, change.key)]
            self._commit([_Write(number, change, commands, change.revision)])
        except InvalidRequest as error:
            self._outcomes.add(number, change, str(error))
        finally:
            with suppress(RaftkvError):
                self._client.delete(staged)

    def _staging_key(self, key: bytes) -> bytes:
        staged = STAGING_PREFIX + secrets.token_hex(16).encode()
        if self._outcomes.found.group:
            return name_beside(key, staged)
        is_refused = problem_of(self._send([write(b"DEL", staged)]))  # the user may be limited to a prefix
        return key + b":" + staged if is_refused else staged

    def _send(self, commands: Iterable[AnyCommand]) -> list[Any]:
        pipeline = self._client.pipeline()
        for command in commands:
            pipeline.run(command)
        return pipeline.execute(raise_on_error=False)


def _as_it_grew(step: Edits | Push) -> Edits | Push:
    """Create a whole list from its oldest element on, so that a later rewind still sees at which end it grows."""
    if isinstance(step, Push) and not step.length:
        return replace(step, items=step.items[::-1], left=not step.left)
    return step
