"""Sessions: why a command that is sent again is applied once (Raft paper, section 8; thesis, section 6.3).

A session numbers its commands from 1. The state remembers of each session the last number applied, and the replies that its owner
has not yet said it received, so that a group sent again is answered with what it was answered before. Groups arrive in order or
are refused: nothing is ever applied after a gap.

What always holds: the table depends on nothing but the entries of the log. A session is never forgotten by the batch that uses it,
and when there are too many the one unused for longest goes. The table in memory mirrors the rows and changes only after they are in
the store. Replies that take too much go before their session does: what it has applied stays known, and whoever asks for such a reply is
told so.

Sessions age by a clock of their own. The log's clock jumps by the downtime when a cluster restarts: a session must
not grow old in one step between a command and its retry, which would then open it again and count twice. So the sessions' clock
advances as the log's does, but in one batch by `Limits.advance_ms` at most, and what a jump has beyond that it never makes up for. It
begins at 0 and tells no time of day. Where batches are rarer than that, sessions live longer than their age, which harms nobody: their
number is bounded.

Commands are not known here: they are counted.
"""

from __future__ import annotations

import struct
from collections import OrderedDict
from collections.abc import Iterator
from functools import cached_property
from itertools import chain, groupby
from typing import Final, Literal

from msgspec import Struct

from raftkv.errors import ProtocolError, StateDamaged
from raftkv.kv.batch import Group
from raftkv.kv.encoding import NODE_SESSIONS, SessionRows, replies_key, session_key
from raftkv.kv.replies import OK, Failure, Reply, decode_replies, encode_replies
from raftkv.kv.store import Rows, Writes

SESSION_BYTES: Final = 16

Problem = Literal["gap", "unknown_session", "malformed"]
"""Why nothing of a group was applied."""

FORGOTTEN: Final = Failure("UNCERTAIN", "this command was applied before; its reply is no longer kept")
"""The reply to a command that was applied before, when the reply itself is gone."""

_ROW = struct.Struct(">QQQ")
_DEFERRED_ROW = struct.Struct(">QQQQ")

_ONE_OK: Final = encode_replies([OK])


class Limits(Struct, frozen=True, kw_only=True):
    """Bounds on what sessions take. They are rules of the machine, the same on every node: a change needs a new machine version."""

    age_ms: int = 3_600_000
    """A session not used for so long, by the sessions' clock, is forgotten."""
    advance_ms: int = 10_000
    """The most that one batch advances the sessions' clock: far less than `age_ms`, so that a jump of the log's clock, which takes a new
    leader each time, makes no session old; and more than what lies between two batches of a cluster that has something to do."""
    sessions: int = 10_000
    groups: int = 1024
    """Groups of one session whose replies are kept; the oldest go first."""
    replies_bytes: int = 1 << 20
    """When the replies to one group take more than this, those of more than `reply_bytes` are not kept."""
    reply_bytes: int = 1024
    session_bytes: int = 16 << 20
    """Of one session, the oldest replies go when all that are kept take more than this."""
    table_bytes: int = 256 << 20
    """When those of all sessions take more than this they go, of the sessions unused for longest first, until half of it is left."""
    aged_per_batch: int = 64


LIMITS: Final = Limits()


class Session(Struct, frozen=True):
    """One session: `last` is the last command applied, `floor` the last whose reply has arrived, `used_ms` when it was used last by
    the sessions' clock. `groups` says which replies are kept, as (first, count, bytes), in order; `size` is what they take.
    `deferred` is the last command that was deferred (`kv.deferral`) while that is above `floor`, and otherwise 0."""

    last: int
    floor: int
    used_ms: int
    groups: tuple[tuple[int, int, int], ...] = ()
    size: int = 0
    deferred: int = 0


class Sessions:
    """A table of sessions, as of the last entry applied: those of nodes, or those of client libraries."""

    def __init__(self, rows: Rows, limits: Limits = LIMITS, where: SessionRows = NODE_SESSIONS) -> None:
        """Load the table.

        Raises:
            StateDamaged: a row is not what was written.
        """
        self.limits = limits
        self.where = where
        found: list[tuple[int, bytes, Session]] = []
        groups: dict[bytes, list[tuple[int, int, int]]] = {}
        for name, row in rows.scan(where.replies, where.replies_end):
            first = int.from_bytes(name[1 + SESSION_BYTES :], "big")
            groups.setdefault(name[1 : 1 + SESSION_BYTES], []).append((first, _decode_count(row), len(row)))
        for name, row in rows.scan(where.sessions, where.sessions_end):
            if len(row) not in (_ROW.size, _DEFERRED_ROW.size) or len(name) != 1 + SESSION_BYTES:
                raise StateDamaged(
                    f"the state has a damaged session {name.hex()}; restart the node, and another one that has it sends it"
                )
            last, floor, used_ms = _ROW.unpack_from(row)
            deferred = int.from_bytes(row[_ROW.size :])
            kept = tuple(groups.get(name[1:], ()))
            found.append(
                (used_ms, name[1:], Session(last, floor, used_ms, kept, sum(size for _, _, size in kept), deferred))
            )
        found.sort(key=lambda item: item[:2])
        self.table: OrderedDict[bytes, Session] = OrderedDict((name, session) for _, name, session in found)
        self.size = sum(session.size for session in self.table.values())
        """How many bytes of replies are kept."""

    def clock_after(self, clock_ms: int, passed_ms: int) -> int:
        """What the sessions' clock shows after a batch that advances the log's clock by `passed_ms`, if it showed `clock_ms` before."""
        return clock_ms + min(passed_ms, self.limits.advance_ms)

    def last(self, session: bytes) -> int | None:
        """The newest command of `session` that has been applied; None when the session is not known."""
        known = self.table.get(session)
        return None if known is None else known.last


class SessionChanges(Struct, dict=True):
    """What a batch does to the sessions. `rows` belong into the batch's write; `commit` follows it."""

    _sessions: Sessions
    """The table before the batch."""
    _store: Rows
    """The rows before the batch."""
    _clock_ms: int
    """The sessions' clock for this batch."""
    _forgotten: Failure = FORGOTTEN
    """What is stored in place of a reply that is too large."""
    rows: Writes = {}
    _changed: dict[bytes, Session | None] = {}
    """Sessions that were used, and None for those that are forgotten."""
    _emptied: dict[bytes, Session] = {}
    """Sessions that were not used, and have lost their replies."""
    _more: int = 0
    """How many more sessions there are than before the batch."""
    _more_bytes: int = 0
    """How many more bytes of replies are kept."""

    def missing(self, group: Group) -> int | Problem:
        """How many commands at the front of `group` were applied before, or why it cannot be applied."""
        session = self._find(group.session)
        last = 0 if session is None else session.last
        if session is None and group.first != 1:
            return "unknown_session"
        if group.first > last + 1:
            return "gap"
        return min(last - group.first + 1, group.count)

    def must_defer(self, group: Group) -> bool:
        """Whether `group` was sent before its node knew that an earlier command was deferred, and so would overtake that command."""
        session = self._find(group.session)
        return session is not None and group.floor < session.deferred

    def kept(self, session: bytes, first: int, count: int) -> list[Reply]:
        """The replies to `count` commands applied before, from number `first`; FORGOTTEN for those that are not kept."""
        known = self._find(session)
        replies: list[Reply] = [FORGOTTEN] * count
        for start, size, _ in () if known is None else known.groups:
            if start < first + count and first < start + size:
                row = self._row(replies_key(session, start, self._sessions.where))
                if row is not None:
                    stored = _decode(row)
                    low, high = max(start, first), min(start + size, first + count)
                    replies[low - first : high - first] = stored[low - start : high - start]
        return replies

    def applied(self, group: Group, first: int, replies: list[Reply], *, deferred: bool = False) -> None:
        """The commands of `group` from number `first` on were answered `replies`, which may be none. `deferred`: the last was deferred."""
        before = self._find(group.session)
        if before is None:
            self._make_room()
            before = Session(0, 0, 0)
        limits, where = self._sessions.limits, self._sessions.where
        last = max(before.last, first + len(replies) - 1)
        floor = min(max(before.floor, group.floor), last)
        kept, size = list(before.groups), before.size
        if replies:
            row = self.rows[replies_key(group.session, first, where)] = _encode(replies, limits, self._forgotten)
            kept.append((first, len(replies), len(row)))
            size += len(row)
        while kept and (
            kept[0][0] + kept[0][1] - 1 <= floor or len(kept) > limits.groups or size > limits.session_bytes
        ):
            start, _, less = kept.pop(0)
            size -= less
            self.rows[replies_key(group.session, start, where)] = None
        self._more_bytes += size - before.size
        last_deferred = last if deferred else before.deferred
        self._keep(
            group.session,
            Session(last, floor, self._clock_ms, tuple(kept), size, last_deferred if last_deferred > floor else 0),
        )
        if self._sessions.size + self._more_bytes > limits.table_bytes:
            self._drop_replies(limits.table_bytes >> 1)

    def open(self, name: bytes) -> None:
        """Begin the session `name`, which is then known and has no commands. One that is known already stays as it is."""
        if self._find(name) is None:
            self._make_room()
            self._keep(name, Session(0, 0, self._clock_ms))

    def known(self, name: bytes) -> bool:
        """Whether there is a session `name`."""
        return self._find(name) is not None

    def _keep(self, name: bytes, session: Session) -> None:
        self._changed[name] = session
        fields = (session.last, session.floor, session.used_ms)
        row = _DEFERRED_ROW.pack(*fields, session.deferred) if session.deferred else _ROW.pack(*fields)
        self.rows[session_key(name, self._sessions.where)] = row

    def forget_aged(self) -> None:
        """Forget sessions that have not been used for long, a bounded number of them. Called when all groups have been applied."""
        limits = self._sessions.limits
        limit_ms = self._clock_ms - limits.age_ms
        aged: list[tuple[int, bytes]] = []
        for name, session in self._sessions.table.items():
            if session.used_ms >= limit_ms:
                break
            if name not in self._changed:
                aged.append((session.used_ms, name))
        for _, name in sorted(aged)[: limits.aged_per_batch]:
            self._forget(name)

    def commit(self) -> None:
        """The rows are in the store: the table follows. It stays in the order of last use."""
        table = self._sessions.table
        table.update(self._emptied)
        for name, session in self._changed.items():
            if session is None:
                table.pop(name, None)
            else:
                table[name] = session
                table.move_to_end(name)
        self._sessions.size += self._more_bytes

    def _find(self, name: bytes) -> Session | None:
        if name in self._changed:
            return self._changed[name]
        return self._emptied.get(name) or self._sessions.table.get(name)

    def _row(self, name: bytes) -> bytes | None:
        return self.rows[name] if name in self.rows else self._store.get(name)

    def _drop_replies(self, most: int) -> None:
        """Keep no more than `most` bytes of replies. The sessions stay: what they have applied is known."""
        idle = (name for name in self._by_last_use() if name not in self._changed)
        for name in chain(idle, sorted(self._changed)):
            if self._sessions.size + self._more_bytes <= most:
                return
            session = self._find(name)
            if session is not None and session.groups:
                self._delete_replies(name, session)
                emptied = Session(session.last, session.floor, session.used_ms, deferred=session.deferred)
                if name in self._changed:
                    self._changed[name] = emptied
                else:
                    self._emptied[name] = emptied

    def _delete_replies(self, name: bytes, session: Session) -> None:
        for start, _, _ in session.groups:
            self.rows[replies_key(name, start, self._sessions.where)] = None
        self._more_bytes -= session.size

    def _make_room(self) -> None:
        """There will be one more session: if these are too many, forget another one."""
        if len(self._sessions.table) + self._more >= self._sessions.limits.sessions:
            idle = (name for name in self._idle if name not in self._changed)
            self._forget(
                next(idle, None) or min(name for name, session in self._changed.items() if session is not None)
            )
        self._more += 1

    @cached_property
    def _idle(self) -> Iterator[bytes]:
        """The sessions before the batch that have not made room yet, in the order in which they do."""
        return self._by_last_use()

    def _by_last_use(self) -> Iterator[bytes]:
        """The sessions before the batch in the order in which they make room: of those that were last used together, by name."""
        table = self._sessions.table
        for _, together in groupby(table, key=lambda name: table[name].used_ms):
            yield from sorted(together)

    def _forget(self, name: bytes) -> None:
        session = self._find(name)
        if session is None:
            return
        self._delete_replies(name, session)
        self.rows[session_key(name, self._sessions.where)] = None
        self._changed[name] = None
        self._more -= 1


def _encode(replies: list[Reply], limits: Limits, forgotten: Failure) -> bytes:
    """Count and replies; equal OKs, by far the most common, as one, and so if they are too many short ones that they are not kept."""
    count = len(replies).to_bytes(4, "big")
    if replies.count(OK) == len(replies):
        return count + _ONE_OK
    data = encode_replies(replies)
    if len(data) > limits.replies_bytes:
        replies = [reply if len(encode_replies([reply])) <= limits.reply_bytes else forgotten for reply in replies]
        data = encode_replies(replies)
        if len(data) > limits.session_bytes:
            data = encode_replies([forgotten])
    return count + data


def _decode_count(row: bytes) -> int:
    return int.from_bytes(row[:4], "big")


def _decode(row: bytes) -> list[Reply]:
    try:
        replies = decode_replies(row[4:])
    except ProtocolError as error:
        raise StateDamaged(
            f"the state holds damaged replies ({error}); restart the node, and another one that has it sends it"
        ) from error
    count = _decode_count(row)
    return replies * count if len(replies) == 1 else replies
