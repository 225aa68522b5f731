"""The key-value state machine: applies entries of the log to a store, and answers reads from it.

What always holds:

* Applying an entry is one atomic write: values, expiry index, sessions, stored replies and what the machine knows of itself (index,
  term, clocks, digest, version) go to the store together or not at all. What is in memory follows the store, never the other way.
* The state after an entry is a function of the state before it and of the entry: no clock but the log's, no randomness, no setting.
* A command that fails leaves nothing behind, and its error is the same on every replica. An error of the machine underneath (disk,
  memory) is never a reply: it goes up, nothing is applied, and the node stops.
* A read that fails for a reason that is a bug here is answered an error, so that no request stops one node after the other.

What is not here: what commands do (`kv.commands.table`), when entries are applied, and who is answered.
"""

from __future__ import annotations

import enum
import struct
from collections import deque
from collections.abc import Callable, Generator, Iterator
from functools import partial
from typing import Final, Literal, cast

import msgspec
from msgspec import Struct

from raftkv.errors import InvariantBroken, RaftkvError, StateDamaged, UnknownFormat
from raftkv.kv import digest as digests
from raftkv.kv import v1_rules
from raftkv.kv.batch import (
    FORMAT_VERSION,
    NO_OFFSETS,
    Batch,
    Group,
    WallOffsets,
    decode_batch,
    decode_offsets,
    encode_offsets,
)
from raftkv.kv.commands.sessions import OfSession, Once
from raftkv.kv.commands.strings import Get, Set, set_all
from raftkv.kv.commands.table import Command, Kind, Read, Write, decode_applied
from raftkv.kv.commands.transactions import Transaction
from raftkv.kv.cost_limits import TakesLong
from raftkv.kv.deferral import DEFERRED, ENTRY_LOAD, EntryCapacity
from raftkv.kv.digest import DigestRing
from raftkv.kv.encoding import CLIENT_SESSIONS, COLLECTIONS_ROW, CONFIGURATION_ROW, MAX_MS, OFFSETS_ROW, STATE_ROW
from raftkv.kv.execute import INTERNAL_ERROR, apply_one, read_one
from raftkv.kv.expiry import delete_due, first_due_ms
from raftkv.kv.keyspace import ELEMENTS_PER_TURN, ROW_STEPS, STEPS_PER_TURN, Changes, Keyspace
from raftkv.kv.metered_keyspace import MeteredKeyspace
from raftkv.kv.replies import CommandError, Failure, Reply, fail
from raftkv.kv.sessions import FORGOTTEN, LIMITS, SESSION_BYTES, Limits, Problem, SessionChanges, Sessions
from raftkv.kv.store import Ranges, Rows, Store, View, Writes
from raftkv.kv.types.zset_bounds_cache import Edges, Ends
from raftkv.kv.versions import FIRST_VERSION, MACHINE_VERSION

MACHINE: Final = 0
"""The number of this machine in a group."""

STATE_FORMAT: Final = 1

_STATE = struct.Struct(">HQQQQI16s")
_ABOUT = struct.Struct("<QQQQI")


class Position(Struct, frozen=True):
    """Where a state stands in the log. `clock_ms` is the log's clock there, `sessions_ms` that of the sessions. `configuration` is the
    encoded configuration in force there, None when it has none yet."""

    index: int
    term: int
    clock_ms: int
    sessions_ms: int
    version: int
    digest: bytes
    configuration: bytes | None
    offsets: WallOffsets = NO_OFFSETS


class GroupReplies(Struct, frozen=True):
    """What one group of an entry was answered: a reply to each command, or the reason why nothing of it was applied."""

    session: bytes
    first: int
    replies: list[Reply]
    problem: Problem | None = None


class Applied(Struct, frozen=True):
    """What applying an entry came to. `faults` are commands that failed for a reason that is a bug here, for the node's log. `pushed` are
    the keys at which there may be elements now that a blocked client waits for, or nothing any more; None if that may be so at any key.
    `steps` is what the last of its turns took."""

    groups: list[GroupReplies]
    faults: tuple[Exception, ...] = ()
    pushed: tuple[bytes, ...] | None = ()
    steps: int = 0


VISIT_BYTES: Final = 4 << 10
"""Visiting an element takes as long as reading so many bytes."""

STEPS_AT_ONCE: Final = 5_000
"""When the first turn of an entry takes more steps (`kv.cost_limits`) with visits and long values it is begun anew in the next one, which may be
in another thread: about ten milliseconds. Decides nothing."""

BYTES_AT_ONCE: Final = 16 << 10
"""Commands of more bytes are not for the first turn, but for plain SETs: they take less than the way to another thread. Decides nothing."""

STEPS_PER_LONG_READ: Final = 40_000_000
"""So many steps may a read in a thread of its own take, a minute or two. Elements that it goes through count where it is known before how
many they are."""

_FAULTS_KEPT: Final = 16


_SETS_AT_ONCE: Final = 16
"""After so many plain SETs it is asked whether a turn is over."""


class Turn(enum.Enum):
    """What comes next when applying an entry has stopped."""

    COMPUTES = "computes"
    """More commands, which may take long."""
    WRITES = "writes"
    """The one write of the state, and the end."""


Turns = Generator[Turn, None, Applied]
"""The turns that it takes to apply an entry. See `KvMachine.apply_in_turns`."""


def read_position(rows: Rows) -> Position:
    """Where the state in `rows` stands; index 0 for an empty store.

    Raises:
        StateDamaged, UnknownFormat: the row that says so cannot be used.
    """
    row = rows.get(STATE_ROW)
    if row is None:
        return Position(0, 0, 0, 0, FIRST_VERSION, digests.EMPTY, None)
    if row[:2] != STATE_FORMAT.to_bytes(2, "big"):
        raise UnknownFormat(
            f"upgrade raftkv: the state is in format {int.from_bytes(row[:2], 'big')}, this raftkv knows {STATE_FORMAT}"
        )
    if len(row) != _STATE.size:
        raise StateDamaged(
            "the state does not say where it stands; restart the node, and another one that has it sends it"
        )
    _, index, term, clock_ms, sessions_ms, version, digest = _STATE.unpack(row)
    return Position(
        index,
        term,
        clock_ms,
        sessions_ms,
        version,
        digest,
        rows.get(CONFIGURATION_ROW),
        decode_offsets(rows.get(OFFSETS_ROW)),
    )


class KvMachine:
    """The machine on top of `store`, which it alone writes. A machine is for one thread; others may `look`, and read views of it.

    Args:
        store: where the state is; everything is loaded from it.
        supported_version: the newest rules that this program knows.
        limits: bounds on sessions, the same on every node.
        steps_per_turn: after so many steps (`kv.cost_limits`) `apply_in_turns` stops. Decides nothing.
        entry_load: the load that fills an entry (`kv.deferral`), the same on every node.

    Raises:
        StorageError: the state cannot be read, or is of a newer program.
    """

    def __init__(
        self,
        store: Store,
        *,
        supported_version: int = MACHINE_VERSION,
        limits: Limits = LIMITS,
        steps_per_turn: int = STEPS_PER_TURN,
        entry_load: int = ENTRY_LOAD,
    ) -> None:
        self._entry_load = entry_load
        self._store = store
        self._steps_per_turn = steps_per_turn
        self.supported_version = supported_version
        position = read_position(store)
        _check_version(position.version, supported_version, "the state or snapshot at entry", position.index)
        self._position = position
        self._collections = int.from_bytes(store.get(COLLECTIONS_ROW) or b"")
        self._ends: dict[bytes, Ends] = {}
        self._sessions = Sessions(store, limits)
        self._client_sessions = Sessions(store, limits, CLIENT_SESSIONS)
        self._first_due_ms = first_due_ms(store)
        self._plain_keys = Keyspace(store, 0)
        self.digest_ring = DigestRing()
        self.moment = 0
        """Grows when a write of the state begins and when it has ended, so it is odd meanwhile."""
        self.read_bytes = 0
        """Bytes of the values that `read` has read since the start. An element that it visited counts as `VISIT_BYTES`."""
        self.faults: deque[Exception] = deque(maxlen=_FAULTS_KEPT)
        """Why reads have failed lately, here and in views, for a reason that is a bug here; for the node's log, which empties it."""
        if position.index:
            self.digest_ring.add(position.index, position.digest)

    @property
    def applied_index(self) -> int:
        """The newest entry that the state holds; 0 before the first."""
        return self._position.index

    @property
    def applied_term(self) -> int:
        """The term of that entry."""
        return self._position.term

    @property
    def clock_ms(self) -> int:
        """The log's clock: the largest stamp applied, in milliseconds."""
        return self._position.clock_ms

    @property
    def offsets(self) -> WallOffsets:
        """The offsets of the wall clocks to the log's clock."""
        return self._position.offsets

    @property
    def digest(self) -> bytes:
        """The running hash of everything applied."""
        return self._position.digest

    @property
    def machine_version(self) -> int:
        """The version of the rules in force: the highest of any batch applied."""
        return self._position.version

    @property
    def configuration(self) -> bytes | None:
        """The encoded configuration that was applied last."""
        return self._position.configuration

    @property
    def position(self) -> Position:
        """All of the above."""
        return self._position

    @property
    def next_expiry_ms(self) -> int | None:
        """The first stamp at which a batch, even an empty one, would delete something; None when nothing is ever due."""
        return None if self._first_due_ms is None else self._first_due_ms + 1

    # Reading.

    def read(self, command: Command, now_ms: int = 0) -> Reply:
        """The answer of a read at the present state and the log's clock.

        Args:
            command: a `Read`.
            now_ms: if later than the log's clock, the time from which TTL and PTTL count. It hides no key.

        Raises:
            TakesLong: it visits so many elements that it is for a view.
            StorageError: the store cannot be read.
        """
        if type(command) is Get:  # most are; it visits nothing, and asks for no time to live
            keys = self._plain_keys
            keys.clock_ms, keys.read_bytes = self._position.clock_ms, 0
            reply = _read(command, keys, self.faults)
            self.read_bytes += keys.read_bytes
            return reply
        keys = _ShortReadKeys(self._store, self._position.clock_ms, now_ms, ELEMENTS_PER_TURN)
        keys.ends, keys.offset_ms = self._ends, self._position.offsets.cluster_ms
        try:
            return _read(command, keys, self.faults)
        finally:
            self.read_bytes += keys.read_bytes + VISIT_BYTES * (ELEMENTS_PER_TURN - keys.visits_left)

    def look(self, command: Command) -> Reply:
        """As `read`, in any thread. The answer is that of one moment if `moment` was even before, and is the same after."""
        keys = MeteredKeyspace(self._store, self.clock_ms, 0, ELEMENTS_PER_TURN)
        keys.offset_ms = self.offsets.cluster_ms
        return _read(command, keys, self.faults)

    def view(self) -> MachineView:
        """The state as it is now, for slow reads in another thread. The caller closes it."""
        return MachineView(self._store.view(), self.clock_ms, self.faults, self.offsets.cluster_ms)

    def session_last(self, session: bytes) -> int | None:
        """The newest command of `session` that has been applied; None when the session is not known."""
        return self._sessions.last(session)

    def stored_replies(self, session: bytes, first: int, count: int) -> list[Reply] | None:
        """The replies that are kept of commands `first` … `first + count - 1` of `session`; None when one of them is not."""
        known = self._sessions.table.get(session)
        kept = (
            0 if known is None else sum(max(min(a + n, first + count) - max(a, first), 0) for a, n, _ in known.groups)
        )
        if kept != count:
            return None
        return SessionChanges(self._sessions, self._store, self._position.sessions_ms).kept(session, first, count)

    # Applying.

    def apply(self, index: int, term: int, payload: bytes) -> Applied:
        """Apply a BATCH entry.

        Args:
            index: the entry's index, the one after `applied_index`.
            term: its term.
            payload: an encoded `Batch`.

        Returns:
            The answer to each group, in the order of the batch.

        Raises:
            Busy: the store cannot keep up; nothing was applied, the same call succeeds later.
            StorageError: the store failed, or the entry is of a newer program; the node must stop.
            InvariantBroken: the entry is not the next one, or is not a batch.
        """
        turns = self.apply_in_turns(index, term, payload)
        while True:
            try:
                next(turns)
            except StopIteration as end:
                return cast("Applied", end.value)

    def apply_in_turns(self, index: int, term: int, payload: bytes) -> Turns:
        """As `apply`, but stop now and then, so that others have their turn. Until the state is written it is as before: meanwhile it may
        be read, and nothing else be applied. What comes before that may be done in another thread, and if the end is never reached, nothing
        has happened. So a command of the first turn that turns out to take long is begun anew in the next."""
        batch = self._decode(index, payload)
        try:
            return (yield from self._apply_batch(index, term, batch, hurried=True))
        except TakesLong:
            yield Turn.COMPUTES
        return (yield from self._apply_batch(index, term, batch, hurried=False))

    def _apply_batch(self, index: int, term: int, batch: Batch, *, hurried: bool) -> Turns:
        """Raises TakesLong when it is `hurried` and a command of the first turn takes long."""
        before = self._position
        clock_ms = max(before.clock_ms, min(batch.stamp_ms, MAX_MS))
        version = max(before.version, batch.machine_version)
        changes = Changes(self._store, index, clock_ms, version, self._collections, self._ends, self._steps_per_turn)
        offsets = before.offsets if batch.offsets is None or batch.machine_version == FIRST_VERSION else batch.offsets
        changes.offset_ms = offsets.cluster_ms
        if hurried:
            changes.budget.hurry(min(self._steps_per_turn, STEPS_AT_ONCE))
        sessions_ms = self._sessions.clock_after(before.sessions_ms, clock_ms - before.clock_ms)
        frozen = version == FIRST_VERSION
        capacity = EntryCapacity(changes, None if frozen else self._entry_load)
        forgotten = v1_rules.frozen_error(FORGOTTEN) if frozen else FORGOTTEN
        sessions = SessionChanges(self._sessions, self._store, sessions_ms, forgotten)
        clients = SessionChanges(self._client_sessions, self._store, sessions_ms, forgotten)
        first_ms = self._first_due_ms
        due = first_ms is not None and first_ms < clock_ms
        if first_ms is not None and due:
            delete_due(changes, self._store, first_ms)
        groups: list[GroupReplies] = []
        size = 0
        for group in batch.groups:
            commands = _commands_of(group, version)
            size += len(group.commands)
            if size > BYTES_AT_ONCE and not _are_plain_sets(commands or [], changes):
                yield Turn.COMPUTES
            replies = yield from _apply_group(group, commands, changes, sessions, clients, capacity)
            groups.append(replies)
        tables = (sessions, clients) if clients.rows or self._client_sessions.table else (sessions,)
        for each in tables:
            each.forget_aged()
            changes.rows.update(each.rows)
        if offsets is not before.offsets:
            changes.rows[OFFSETS_ROW] = encode_offsets(offsets)
        many = ROW_STEPS * len(changes.rows) > self._steps_per_turn
        if many:  # to make their write ready is a turn of its own
            yield Turn.COMPUTES
        cleared = changes.ranges
        position = self._position_after(index, term, clock_ms, sessions_ms, version, changes.rows, cleared)
        write = (
            self._store.prepare(changes.rows, cleared) if many else partial(self._store.write, changes.rows, cleared)
        )
        yield Turn.WRITES
        self._commit(position, write)
        for each in tables:
            each.commit()
        self._collections = changes.collections
        self._ends = changes.edges.after() if changes.collections else {}
        self._note_expiries(changes, due)
        pushed = None if changes.cleared else tuple(changes.pushed)
        return Applied(groups, tuple(changes.faults), pushed, changes.steps_of_turn)

    def apply_empty(self, index: int, term: int, configuration: bytes | None = None) -> None:
        """Apply an entry without commands: NOOP, or CONFIGURATION with its payload, which is kept for checkpoints.

        Raises:
            Busy, StorageError, InvariantBroken: as `apply`.
        """
        self._check_index(index)
        writes: Writes = {} if configuration is None else {CONFIGURATION_ROW: configuration}
        position = self._position_after(
            index, term, self.clock_ms, self._position.sessions_ms, self.machine_version, writes, ()
        )
        self._commit(position, partial(self._store.write, writes))

    def _decode(self, index: int, payload: bytes) -> Batch:
        self._check_index(index)
        try:
            batch = decode_batch(payload)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise InvariantBroken(f"entry {index} is committed and is not a batch: {error}") from error
        if batch.format != FORMAT_VERSION:
            raise UnknownFormat(
                f"upgrade raftkv: entry {index} has format {batch.format}, this raftkv knows {FORMAT_VERSION}"
            )
        _check_version(batch.machine_version, self.supported_version, "entry", index)
        return batch

    def _check_index(self, index: int) -> None:
        if index != self._position.index + 1:
            raise InvariantBroken(f"entry {index} came to be applied after entry {self._position.index}")

    def _position_after(
        self, index: int, term: int, clock_ms: int, sessions_ms: int, version: int, writes: Writes, cleared: Ranges
    ) -> Position:
        """Where the state will stand when it has been written; `writes` say so from now on."""
        before = self._position
        digest = digests.advance(
            before.digest, _ABOUT.pack(index, term, clock_ms, sessions_ms, version), cleared, writes
        )
        configuration = writes.get(CONFIGURATION_ROW, before.configuration)
        writes[STATE_ROW] = _STATE.pack(STATE_FORMAT, index, term, clock_ms, sessions_ms, version, digest)
        offsets = decode_offsets(writes[OFFSETS_ROW]) if OFFSETS_ROW in writes else before.offsets
        return Position(index, term, clock_ms, sessions_ms, version, digest, configuration, offsets)

    def _commit(self, position: Position, write: Callable[[], None]) -> None:
        self._check_index(position.index)  # what was computed from another state must not be written
        self.moment += 1
        try:
            write()
            self._position = position
        finally:
            self.moment += 1
        self.digest_ring.add(position.index, position.digest)

    def _note_expiries(self, changes: Changes, deleted: bool) -> None:
        """Keep `_first_due_ms` at or before the first index row, whatever was rolled back or cleared."""
        if deleted:
            since = [ms for ms in (self._first_due_ms, changes.first_due_ms) if ms is not None]
            self._first_due_ms = first_due_ms(self._store, min(since, default=0))
            return
        if changes.cleared:
            self._first_due_ms = None
        if changes.first_due_ms is not None and (
            self._first_due_ms is None or changes.first_due_ms < self._first_due_ms
        ):
            self._first_due_ms = changes.first_due_ms


class _ShortReadKeys(MeteredKeyspace):
    """What a read sees that comes between entries. It knows what they do of where sorted sets begin and end: who looks again and again at
    the first member of a queue does not pass over all that were taken away before it."""

    ends: dict[bytes, Ends]

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        start, end = Edges(self.ends).within(start, end)
        return super().elements(start, end, backwards=backwards) if start < end else iter(())


class _LongReadKeys(MeteredKeyspace):
    """What a long read sees. It has time, but there are few threads for such reads, and to combine a large set with itself a thousand times
    would take one for an hour."""

    def __init__(self, view: MachineView, rows: Rows, clock_ms: int, now_ms: int) -> None:
        super().__init__(rows, clock_ms, now_ms)
        self._view = view
        self.offset_ms = view.offset_ms
        self._steps_left = STEPS_PER_LONG_READ

    def spend(self, steps: int) -> None:
        self.expect(steps)
        self._steps_left -= steps

    def expect(self, count: int) -> None:
        if self._steps_left < count or self._view.given_up:
            fail("the command takes too long; ask for less")


class MachineView:
    """The state at one moment, for reads that take long. `faults` is the machine's."""

    def __init__(self, rows: View, clock_ms: int, faults: deque[Exception], offset_ms: int = 0) -> None:
        self._rows = rows
        self.offset_ms = offset_ms
        self._clock_ms = clock_ms
        self._faults = faults
        self.given_up = False
        """Whether nobody waits any more for what is read: a read that another thread has begun ends soon, with an error."""

    def read(self, command: Command, now_ms: int = 0) -> Reply:
        """As `KvMachine.read`, once: then it lets go of the state, in this thread, for nobody may be there any more to close the view."""
        try:
            return _read(command, _LongReadKeys(self, self._rows, self._clock_ms, now_ms), self._faults)
        finally:
            self.close()

    def close(self) -> None:
        """Let go of the state. Idempotent."""
        self._rows.close()


def _read(command: Command, keys: Keyspace, faults: deque[Exception]) -> Reply:
    if command.kind is not Kind.READ:
        raise InvariantBroken(f"{type(command).__name__} is not a read")
    read: Read = command  # type: ignore[assignment]  # that is what the kind says
    try:
        return read.read(keys)
    except CommandError as error:
        return error.failure
    except (RaftkvError, TakesLong, MemoryError, OSError):
        raise
    except Exception as error:
        faults.append(error)
        return INTERNAL_ERROR


def _check_version(version: int, supported: int, what: str, index: int) -> None:
    if version > supported:
        raise UnknownFormat(
            f"upgrade raftkv: {what} {index} follows version {version} of the rules, this release knows up to {supported}"
        )


def _apply_group(
    group: Group,
    commands: list[Read | Write] | None,
    changes: Changes,
    sessions: SessionChanges,
    clients: SessionChanges,
    capacity: EntryCapacity,
) -> Generator[Turn, None, GroupReplies]:
    missing: int | Literal["gap", "unknown_session", "malformed"]
    missing = "malformed" if commands is None else sessions.missing(group)
    if commands is None or isinstance(missing, str):
        return GroupReplies(group.session, group.first, [], missing if isinstance(missing, str) else "malformed")
    first = group.first + missing
    new = commands[missing:] if missing else commands
    replies: list[Reply]
    if sessions.must_defer(group):
        replies = []
    elif _are_plain_sets(new, changes):
        replies = set_all(cast("list[Set]", new), changes)
    else:
        capacity.switch_to(group.session)
        replies = yield from _apply_commands(new, changes, clients, capacity)
    deferred = len(new) - len(replies)
    if deferred:
        replies += [DEFERRED] * deferred
    known = sessions.kept(group.session, group.first, missing) if missing else []
    sessions.applied(group, first, replies, deferred=deferred > 0)
    return GroupReplies(group.session, group.first, known + replies if known else replies)


def _commands_of(group: Group, version: int) -> list[Read | Write] | None:
    """The commands of a group; None when they are not what its header says, which its sender is to blame for."""
    if group.machine != MACHINE and version > FIRST_VERSION:
        raise UnknownFormat(
            f"upgrade raftkv: an entry holds commands for state machine {group.machine}, which this release does not know"
        )
    if group.machine != MACHINE or len(group.session) != SESSION_BYTES or group.first < 1 or group.floor < 0:
        return None
    commands = _decode_logged(group.commands, version)
    return commands if commands is not None and len(commands) == group.count else None


def _decode_logged(commands: bytes, version: int) -> list[Read | Write] | None:
    """Encoded commands of an entry of `version`; None when they are something else."""
    try:
        return decode_applied(commands, version)
    except RecursionError as error:
        # Whether the stack is deep enough differs between processes: a replica that made an answer of it could differ from others.
        raise InvariantBroken(f"commands of a session are nested too deeply to be read: {error}") from error


def _are_plain_sets(commands: list[Read | Write], changes: Changes) -> bool:
    """Whether all of `commands` write one row and read none, as in most groups."""
    return not changes.collections and {*map(type, commands)} == {Set}


def _apply_commands(
    commands: list[Read | Write], changes: Changes, clients: SessionChanges, capacity: EntryCapacity
) -> Generator[Turn, None, list[Reply]]:
    """Apply `commands` until one does not fit the entry, and return the replies to those applied."""
    replies: list[Reply] = []
    for command in commands:
        changes.budget.begin_command()
        if type(command) is Set:  # many are, and nothing but their number matters here
            replies.append(_execute(command, changes))
            if len(replies) % _SETS_AT_ONCE == 0 and changes.turn_is_over():
                yield Turn.COMPUTES
                changes.budget.take_time()
            continue
        if not capacity.admits(command):
            break
        if _takes_long(command, changes.version):
            yield Turn.COMPUTES
            changes.budget.take_time()
        if isinstance(command, OfSession):
            reply = command.apply_in(clients, lambda encoded: _apply_encoded(encoded, changes))
            if type(command) is Once and command.waits and not command.leaves_free(reply):
                changes.pushed[command.session] = (
                    None  # its client may wait at another node for what this one has taken for him
                )
            replies.append(v1_rules.frozen_session_reply(reply) if changes.version == FIRST_VERSION else reply)
        else:
            replies.append(_execute(command, changes))
        if changes.turn_is_over():
            yield Turn.COMPUTES
            changes.budget.take_time()
    return replies


def _execute(command: Read | Write | None, changes: Changes) -> Reply:
    """Apply one command of an entry, and word its errors as the entry's version does. None stands for a malformed client write."""
    if command is None:
        reply: Reply = Failure("ERR", "this is not one write; it had no effect")
    else:
        reply = apply_one(command, changes) if command.kind is Kind.WRITE else read_one(command, changes)
    return v1_rules.frozen_reply(reply) if changes.version == FIRST_VERSION else reply


def _takes_long(command: Read | Write, version: int) -> bool:
    """Whether `command`, or one that it is made of, visits many rows."""
    if type(command) is Once and command.command:
        held = _decode_logged(command.command, version) or ()
        return any(each.slow or (type(each) is Transaction and _any_slow(each.commands, version)) for each in held)
    return _any_slow(command.commands, version) if type(command) is Transaction else command.slow


def _any_slow(commands: bytes, version: int) -> bool:
    return any(command.slow for command in _decode_logged(commands, version) or ())


def _apply_encoded(command: bytes, changes: Changes) -> Reply:
    """Apply the one write that a client numbered in its session."""
    commands = _decode_logged(command, changes.version)
    return _execute(
        commands[0] if commands and len(commands) == 1 and commands[0].kind is Kind.WRITE else None, changes
    )
