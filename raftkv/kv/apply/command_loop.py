"""Runs the commands of one log entry, session batch by session batch.

Invariants:

* A command that its session has already applied is not run again. It gets the stored reply.
* Once a command is deferred (`kv.apply.deferral`), so is the rest of its session batch.
* The loop yields only between commands, and where it yields never affects the result.

It changes only the entry's buffers. `kv.state_machine` sets those up, and writes them to the store.
"""

import enum
from collections.abc import Generator
from typing import Final, Literal, Protocol, cast

from raftkv.errors import InvariantBroken, UnknownFormat
from raftkv.kv.apply import set_runs
from raftkv.kv.apply.deferral import DEFERRED, EntryCapacity, is_unconditional
from raftkv.kv.apply.kept_replies import KeptReplies
from raftkv.kv.batch import (
    Batch,
    SessionBatch,
)
from raftkv.kv.command import Kind, Read, Write
from raftkv.kv.commands.scripting import StaleDryRun
from raftkv.kv.commands.sessions import Once, SessionCommand
from raftkv.kv.commands.short_read import SESSION_BATCH_BYTES, ShortRead, apply_if_short
from raftkv.kv.commands.strings import Set
from raftkv.kv.commands.table import decode_applied
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.execute import apply_one, read_one
from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.kv.sessions import (
    SESSION_BYTES,
    SessionBatchReplies,
    SessionChanges,
)
from raftkv.kv.shards.ownership import ShardedChanges
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.versions.rules import RULES

MACHINE: Final = 0
"""The ID of this state machine in `SessionBatch.machine`."""

MAX_INLINE_BYTES: Final = 16 << 10
"""Bytes of commands that the first slice may apply. Plain SETs are exempt, because they cost less than a switch to a
worker thread. This affects scheduling only."""

_WRITE: Final = Kind.WRITE
_NESTING: Final = (SessionCommand, Transaction)


class ApplyPhase(enum.Enum):
    """The work that the next slice of an entry will do."""

    COMPUTE = "computes"
    """Execute more commands. This may take long, and may run in a worker thread."""
    WRITE = "writes"
    """Write the result to the store and finish."""


class Entry(Protocol):
    """What the loop needs of the entry that is being applied."""

    changes: Changes
    capacity: EntryCapacity
    sessions: SessionChanges
    clients: SessionChanges
    replies: KeptReplies
    command_bytes: int


def run_commands(entry: Entry, batch: Batch) -> Generator[ApplyPhase, None, list[SessionBatchReplies]]:
    """Apply the session batches of `batch`, and return their results."""
    results: list[SessionBatchReplies] = []
    for session_batch in batch.session_batches:
        commands = _commands_of(session_batch, entry.changes.version)
        entry.command_bytes += len(session_batch.commands)
        if entry.command_bytes > MAX_INLINE_BYTES and not _are_plain_sets(commands or [], entry.changes):
            yield ApplyPhase.COMPUTE
        results.append((yield from _apply_session_batch(entry, session_batch, commands)))
    return results


def _apply_session_batch(
    entry: Entry, session_batch: SessionBatch, commands: list[Read | Write] | None
) -> Generator[ApplyPhase, None, SessionBatchReplies]:
    """Check the sequence numbers, apply the commands that are new, and store their replies for a retry."""
    changes, sessions, clients, capacity = entry.changes, entry.sessions, entry.clients, entry.capacity
    duplicates: int | Literal["gap", "unknown_session", "malformed"]
    duplicates = "malformed" if commands is None else sessions.count_duplicates(session_batch)
    if commands is None or isinstance(duplicates, str):
        return SessionBatchReplies(
            session_batch.session, session_batch.first, [], duplicates if isinstance(duplicates, str) else "malformed"
        )
    first = session_batch.first + duplicates
    new = commands[duplicates:] if duplicates else commands
    replies: list[Reply]
    kept = entry.replies
    kept.begin_batch(session_batch.session)
    if sessions.must_defer(session_batch) or (type(changes) is ShardedChanges and changes.shards.defers_writes):
        replies = []
    else:
        kinds = {*map(type, new)}
        if kinds != set_runs.PLAIN:  # the path that they take differs between nodes, so it must not decide this
            capacity.switch_to(session_batch.session)
        done = set_runs.apply_run(new, kinds, changes)
        replies = [OK] * done
        if (log := changes.access_log) is not None:
            log.begin_batch(session_batch.session, session_batch.first, duplicates)
            log.add_sets([command.key for command in cast("list[Set]", new[:done])], changes.rows)
        if done < len(new):
            room = sessions.reply_room(session_batch)
            replies += yield from _apply_commands(new[done:], changes, clients, capacity, kept, room)
            if log is not None:
                changes.mark()
                log.end_batch(duplicates + len(replies), changes.rows)
    deferred = len(new) - len(replies)
    if deferred:
        replies += [DEFERRED] * deferred
    known = sessions.kept(session_batch.session, session_batch.first, duplicates) if duplicates else []
    sessions.applied(session_batch, first, replies, kept.batch_bytes, deferred=deferred > 0)
    lookups, misses, changes.read_lookups, changes.read_misses = changes.read_lookups, changes.read_misses, 0, 0
    replies = kept.end_batch(known, replies)
    return SessionBatchReplies(session_batch.session, session_batch.first, replies, None, lookups, misses)


def _commands_of(session_batch: SessionBatch, version: int) -> list[Read | Write] | None:
    """Decode the commands of a session batch. Return None if the sender made a malformed one."""
    if session_batch.machine != MACHINE and RULES[version].stops_at_unknown:
        raise UnknownFormat(
            f"upgrade raftkv: an entry holds commands for state machine {session_batch.machine}, "
            "which this release does not know"
        )
    if (
        session_batch.machine != MACHINE
        or len(session_batch.session) != SESSION_BYTES
        or session_batch.first < 1
        or session_batch.floor < 0
    ):
        return None
    commands = _decode_logged(session_batch.commands, version)
    return commands if commands is not None and len(commands) == session_batch.count else None


def _decode_logged(commands: bytes, version: int) -> list[Read | Write] | None:
    """Decode commands of an entry of `version`. Return None if they are malformed."""
    try:
        return decode_applied(commands, version)
    except RecursionError as error:
        # Stack limits differ between processes, so turning this into a reply could make replicas diverge.
        raise InvariantBroken(f"commands of a session are nested too deeply to be read: {error}") from error


def _are_plain_sets(commands: list[Read | Write], changes: Changes) -> bool:
    """Return whether all `commands` are SETs that read no rows, or one row for each long value."""
    if changes.observer:
        return False
    if changes.collections or changes.may_have_ttls:
        return all(type(command) is Set and len(command.value) > LONG_BYTES for command in commands)
    return {*map(type, commands)} == {Set}


def _apply_commands(
    commands: list[Read | Write],
    changes: Changes,
    clients: SessionChanges,
    capacity: EntryCapacity,
    kept: KeptReplies,
    reply_room: int,
) -> Generator[ApplyPhase, None, list[Reply]]:
    """Apply `commands` until one does not fit the entry or the `reply_room`, and return the replies to those applied.

    Most commands cost nothing but their rows. The slice and the entry's capacity are not checked after each of those.
    """
    replies: list[Reply] = []
    budget, check_at_rows = changes.budget, 0
    uses_v1_errors = not changes.rules.has_current_errors
    observer, sharded = changes.observer, changes if type(changes) is ShardedChanges else None
    short_read_bytes, log = 0, changes.access_log
    for command in commands:
        if kept.batch_bytes >= reply_room and not is_unconditional(command):
            break
        if observer is not None and not observer.admits_command():
            break
        if budget.begin_command() or len(changes.rows) >= check_at_rows:
            if replies and changes.slice_is_over():
                yield ApplyPhase.COMPUTE
                budget.lift_inline_limit()
            if type(command) is not Set and type(command) is not ShortRead and not capacity.admits(command):
                break
            check_at_rows = min(changes.next_slice_check, capacity.free_rows())
        if log is not None and log.next_has_other_author():
            changes.mark()
            log.begin_access(changes.rows)
        try:
            # The fast path: a quick write that contains no other command, and whose errors need no translation.
            if not (uses_v1_errors or command.slow or isinstance(command, _NESTING)) and command.kind is _WRITE:
                reply = apply_one(command, changes) if sharded is None else sharded.run(apply_one, command)
                replies.append(reply if type(reply) is int or reply is OK else kept.add(reply))
                continue
            if _is_slow(command, changes.version):
                yield ApplyPhase.COMPUTE
                budget.lift_inline_limit()
            if isinstance(command, SessionCommand):
                reply = command.apply_in(clients, lambda encoded: _apply_encoded(encoded, changes))
                if type(command) is Once and command.waits and not command.leaves_free(reply):
                    changes.pushed[command.session] = None  # the client may be waiting for this reply on another node
                if uses_v1_errors:
                    reply = changes.rules.session_reply(reply)
            elif type(command) is ShortRead:
                if (answered := apply_if_short(command, changes, SESSION_BATCH_BYTES - short_read_bytes)) is None:
                    break
                reply, size = answered
                short_read_bytes += size
            else:
                reply = _execute(command, changes)
            replies.append(reply if type(reply) is int else kept.add(reply))
        except StaleDryRun:  # the command has been undone, and a client session has not used its number
            break
    if changes.slice_is_over():
        yield ApplyPhase.COMPUTE
        budget.lift_inline_limit()
    return replies


def _execute(command: Read | Write | None, changes: Changes) -> Reply:
    """Apply one command, using the error texts of the entry's version. None stands for a malformed client write."""
    if command is None:
        reply: Reply = Failure("ERR", "RAFTKV.ONCE must contain exactly one write; the command had no effect")
    elif type(changes) is ShardedChanges:
        reply = changes.run(apply_one if command.kind is Kind.WRITE else read_one, command)
    else:
        reply = apply_one(command, changes) if command.kind is Kind.WRITE else read_one(command, changes)
    return reply if changes.rules.has_current_errors else changes.rules.reply(reply)


def _is_slow(command: Read | Write, version: int) -> bool:
    """Return whether `command`, or a command nested in it, may visit many rows."""
    if type(command) is Once and command.command:
        held = _decode_logged(command.command, version) or ()
        return any(each.slow or (isinstance(each, Transaction) and _any_slow(each.commands, version)) for each in held)
    return _any_slow(command.commands, version) if isinstance(command, Transaction) else command.slow


def _any_slow(commands: bytes, version: int) -> bool:
    return any(command.slow for command in _decode_logged(commands, version) or ())


def _apply_encoded(command: bytes, changes: Changes) -> Reply:
    """Apply the single encoded write inside a RAFTKV.ONCE command."""
    commands = _decode_logged(command, changes.version)
    return _execute(
        commands[0] if commands and len(commands) == 1 and commands[0].kind is Kind.WRITE else None, changes
    )
