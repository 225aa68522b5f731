"""Lets the threads of an embedding program read the node's state directly, without a request to the event loop.

A thread reads the store while the node may be writing to it. As in a seqlock, the state machine increments
`KvMachine.write_sequence` before and after each write, and a read that overlaps a write is discarded. Every answer therefore
reflects a single state.

Short answers are kept in an `AnswerCache`. A dict reads its items there without any check, so the cache must be empty
whenever the state may not be read. It is also empty without a leader, because the node may then become cut off at any time.
"""

import os
import threading
import traceback
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from types import EllipsisType
from typing import Final

from msgspec import Struct

from raftkv.codec.resp import encode_reply
from raftkv.errors import RaftkvError
from raftkv.kv.command import Kind, Read, Trait
from raftkv.kv.commands.hashes import GetField
from raftkv.kv.commands.table import names_with, parse_request
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.reads.answer_cache import MAX_ANSWER_BYTES, AnswerCache, Cells
from raftkv.kv.reads.unless_expired import UnlessExpired
from raftkv.kv.replies import CommandError, Reply
from raftkv.kv.rows.encoding import HASH, HASH_BYTES, SET
from raftkv.kv.rows.store import lasting_scan
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types import hash_set, hash_ttl
from raftkv.kv.types.collection import PREFIX_BYTES
from raftkv.node.membership.join import is_committed_member
from raftkv.node.replica.replica import Replica
from raftkv.raft import Role
from raftkv.server.clients.paused_scans import PausedScan, PausedScans
from raftkv.support.threads import current

Args = tuple[bytes, ...]
Page = dict[bytes, bytes]

_ATTEMPTS: Final = 3
_END_OF_TIME_MS: Final = 1 << 64
_FIRST_PAGE_ITEMS: Final = 8
_PAGE_ITEMS: Final = 1_000
_FIELDS_PER_SCAN: Final = 256
"""An unchanged hash is read whole and kept once a scan of it has begun for each this many fields."""
_PAGE_BYTES: Final = 1 << 20
_CACHED: Final = frozenset(
    b"BITCOUNT GET GETBIT GETRANGE HEXISTS HGET HLEN HSTRLEN LINDEX LLEN SCARD SISMEMBER STRLEN XLEN ZCARD ZCOUNT ZRANK "
    b"ZREVRANK".split()
)
"""Reads whose answer depends only on the value at their first argument."""
_VOLATILE: Final = names_with(Trait.VOLATILE)


class Encoded(Struct, frozen=True):
    """A reply, encoded as RESP3."""

    data: bytes


class NotLocal(Struct, frozen=True):
    """Means that the read must be sent to the node as an ordinary request."""


Answer = bytes | int | None | Encoded | NotLocal
NOT_LOCAL: Final = NotLocal()


class KeyNotifier:
    """Wakes the threads that wait for elements at a key. Called after an entry that may have added some."""

    def __init__(self) -> None:
        self.count = 0
        self._changed = threading.Condition()

    def __call__(self) -> None:
        with self._changed:
            self.count += 1
            self._changed.notify_all()

    def wait(self, known: int, timeout_s: float) -> None:
        """Wait until `count` differs from `known`, for at most `timeout_s` seconds."""
        with self._changed:
            self._changed.wait_for(lambda: self.count != known, timeout_s)


def _expiry_may_stall(replica: Replica) -> bool:
    """Return whether data may expire with no entry to delete it. Only the node's own read path knows the time."""
    return replica.leader is None and replica.machine.next_expiry_ms is not None


def _is_readable(replica: Replica) -> bool:
    return replica.ready_to_serve and not _expiry_may_stall(replica)


def _is_cacheable(replica: Replica) -> bool:
    return replica.leader is not None and _is_readable(replica)


class LocalReader:
    """Reads the state of the node in this process. Thread-safe.

    Args:
        replica: returns the node's replica, or None if the node has not started or has failed.
        notifiers: the notifier of each watched key, shared with the router.
    """

    def __init__(self, replica: Callable[[], Replica | None], notifiers: dict[bytes, KeyNotifier]) -> None:
        self._replica = replica
        self._notifiers = notifiers
        self._process = os.getpid()
        self.is_provisional = False
        """Whether the node has `take_over`, so that its state may hold writes that are never acknowledged."""
        self.is_ephemeral = False
        """Whether the node has no data directory, so that its state may be the only copy."""
        self.cut_off: Callable[[], str] = str
        """Returns `why_cut_off`, while the node has a replica."""
        self._cache = AnswerCache()
        self._scans = PausedScans()
        self._cached_machine: KvMachine | None = None
        """The state machine that keeps the cache current; None while nothing may be cached."""
        self._report: Callable[[], None] | None = None

    def end(self) -> None:
        """Stop serving reads and wake all waiting threads, because the node is stopping."""
        self._replica = lambda: None
        self.suspend_cache()
        self._scans.finish(wait=True)
        for notifier in tuple(self._notifiers.values()):
            notifier()

    def replica_changed(self) -> None:
        """The node calls this before clients hear of a change of its state, of its leader, or of whether it serves."""
        replica = self._replica()
        machine = replica.machine if replica is not None and _is_cacheable(replica) else None
        if machine is not self._cached_machine:
            self.suspend_cache()
            if machine is not None:
                machine.answers = self._cache
                self._cached_machine = machine
        if self._report is not None:
            self._report()

    def suspend_cache(self) -> None:
        """Empty the cache, and keep it empty until `replica_changed` finds a state that may be read."""
        self._cached_machine = None
        self._cache.clear()
        self._scans.finish(wait=False)

    def clear_cache(self) -> None:
        """Empty the cache, so that each dict asks its `Node` for the state again."""
        self._cache.clear()

    def notifier_for(self, key: bytes) -> KeyNotifier | None:
        """Return the notifier for `key`, which is kept as long as the node runs; None if another process runs it."""
        notifier = self._notifiers.get(key)
        return self._notifiers.setdefault(key, KeyNotifier()) if notifier is None else notifier

    def report_changes(self, changed: Callable[[bool], None]) -> None:
        """Call `changed` now, and before clients hear of each later change of the state or the leader.

        Its argument says whether the answers to reads stay the same until the next call, and follow from the revisions
        of their keys. A field that expires changes no revision until it is deleted.
        """
        reporting = threading.Lock()

        def report() -> None:
            with reporting:
                replica = self._replica()
                changed(replica is not None and _is_cacheable(replica) and not replica.machine.has_overdue)

        self._report = report
        report()

    def why_cut_off(self) -> str | None:
        """Return why the state may be far behind the cluster: empty if it cannot be, and None if the node must be asked."""
        return "" if self._cached_machine is not None or self._replica() is None else self.cut_off()

    @property
    def state_version(self) -> tuple[int, int] | None:
        """A value that differs after any change of the state. None during a write, and while it may not be read."""
        machine = self._cached_machine
        if machine is None or (moment := machine.write_sequence) % 2:
            return None
        return moment, machine.applied_index

    @property
    def leads(self) -> bool:
        """Whether the node considers itself the leader."""
        replica = self._replica()
        return replica is not None and replica.raft.role is Role.LEADER

    @property
    def leader(self) -> str | None:
        """The leader that the node knows, if any."""
        replica = self._replica()
        return None if replica is None else replica.leader

    def is_leaderless(self) -> bool:
        """Return whether this process runs the node, and the node knows no leader."""
        return self._replica() is not None and self.leader is None

    @property
    def is_committed_member(self) -> bool:
        """Whether a committed configuration lists this node, rather than an earlier one of the same name."""
        replica = self._replica()
        return replica is not None and is_committed_member(replica.raft, replica.waits_for_vote)

    @property
    def has_predecessor(self) -> bool:
        """Whether the log records an earlier node of the same name."""
        replica = self._replica()
        if replica is None:
            return False
        raft = replica.raft
        return bool(raft.membership.incarnations_of(raft.node) - {raft.incarnation})

    def read(self, args: Args) -> Answer:
        """Execute a read. Return `NOT_LOCAL` if it is slow, the state is unavailable or cut off, or writes interfere."""
        machine = self._cached_machine
        is_cached = (len(args) > 1 and args[0] in _CACHED) or (len(args) == 2 and args[0] == b"EXISTS")
        if machine is None or not is_cached or self._replica() is None:
            return NOT_LOCAL if machine is None and self.why_cut_off() else self._execute(args)
        moment, generation = machine.write_sequence, self._cache.with_room()
        cell = generation.open_reply(machine.value_row(args[1]), args)
        if cell.answer is not ...:
            return cell.answer  # type: ignore[no-any-return]  # `cast` would cost a call
        answer = self._execute(args)
        if (answer is None or isinstance(answer, (bytes, int))) and self._may_keep(machine, moment):
            generation.fill(cell, answer)
        return answer

    def read_item(
        self, key: bytes, field: bytes, item_key: Callable[[bytes], Hashable], decode: Callable[[bytes | None], object]
    ) -> tuple[Cells, bytes | None] | None:
        """Read `field` of the hash `key` through the cache. Return None if the caller must use `read`.

        Returns:
            The hash's cached items by `item_key(field)`, and the stored data. The caller may keep that table: in this
            process, its filled cells are always current. Their values come from `decode`.
        """
        machine = self._cached_machine
        if machine is None:
            return None
        moment, generation = machine.write_sequence, self._cache.with_room()
        cells, cell = generation.open_item(machine.value_row(key), field, item_key)
        if cell.answer is not ...:
            return cells, cell.answer
        stored = self._at_one_moment(_get_field, (key, field))
        if stored is not None and type(stored) is not bytes:
            return None
        if len(stored or b"") <= MAX_ANSWER_BYTES and self._may_keep(machine, moment):
            generation.fill(cell, stored, decode(stored))
        return cells, stored

    def for_transaction(self) -> TransactionReader | None:
        """Return a reader for a transaction that has not read yet; None if this process has no state to read."""
        replica = self._replica() if self._process == os.getpid() and not self.is_provisional else None
        return None if replica is None else TransactionReader(self, replica.machine)

    def _may_keep(self, machine: KvMachine, moment: int) -> bool:
        """Return whether `machine` is unchanged since `moment`, when a reader chose its cell, and still has the cache."""
        return machine.write_sequence == moment and machine is self._cached_machine

    def read_hash(self, key: bytes, *, with_values: bool) -> Iterable[Page] | None:
        """Return all fields of the hash `key` at one moment, in pages; None if the node must be asked.

        Unless `with_values`, the values are empty, and the caller must not change the pages. Those of a large hash
        are then a `PausedScan`.
        """
        try:
            return self._read_pages(key, with_values) if with_values else self._read_fields(key)
        except BaseException as error:
            traceback.clear_frames(error.__traceback__)  # an iterator in a kept traceback would keep the store locked
            raise

    def _read_fields(self, key: bytes) -> Iterable[Page] | None:
        machine = self._cached_machine
        if machine is None or self._replica() is None:
            return None
        moment, generation = machine.write_sequence, self._cache.with_room()
        cell = generation.open_reply(machine.value_row(key), (b"HKEYS", key))
        if cell.answer is not ...:
            return [cell.answer]

        def keep(pages: list[Page]) -> None:
            if self._may_keep(machine, moment):
                generation.fill_fields(cell, pages)

        if isinstance(count := self.read((b"HLEN", key)), int) and count > _PAGE_ITEMS:
            begun = generation.open_reply(machine.value_row(key), (b"HSCAN", key))
            begun.value = 1 if begun.value is ... else begun.value + 1
            if begun.value != count // _FIELDS_PER_SCAN + 2:
                return self._begin_scan(key, machine, keep)
            cell.value = None  # it counts as read before, so that this read is kept
        if (pages := self._read_pages(key, with_values=False)) is not None:
            keep(pages)
        return pages

    def _begin_scan(self, key: bytes, machine: KvMachine, keep: Callable[[list[Page]], None]) -> PausedScan | None:
        pages = self._at_one_moment(_open_hash, key)
        if isinstance(pages, NotLocal):
            return None
        fields = (dict.fromkeys(page, b"") for page in pages)
        try:
            scan = PausedScan(next(fields, {}), fields, keep)
        except RaftkvError:  # the node's own read path handles it
            return None
        self._scans.add(scan)
        return scan if machine is self._cached_machine else None  # otherwise the node may have overlooked the scan

    def _read_pages(self, key: bytes, with_values: bool) -> list[Page] | None:
        machine = self._cached_machine
        pages = self._at_one_moment(_open_hash, key)
        if machine is None or isinstance(pages, NotLocal):
            return None
        found = []
        try:
            for page in pages:
                if machine is not self._cached_machine:  # the store may be about to close
                    return None
                found.append(page if with_values else dict.fromkeys(page, b""))
        except RaftkvError:  # the node's own read path handles it
            return None
        return found

    def _execute(self, args: Args) -> Answer:
        if args[0].lower() in _VOLATILE:
            return NOT_LOCAL
        reply = self._at_one_moment(_reply_to, args)
        if reply is None or type(reply) is int or type(reply) is bytes or isinstance(reply, NotLocal):
            return reply
        return Encoded(encode_reply(reply, 3))

    def _at_one_moment[Request, Result](
        self, read: Callable[[KvMachine, Request], Result], request: Request
    ) -> Result | NotLocal:
        """Return the result of a call of `read` that no write has overlapped."""
        replica = self._replica()
        if replica is None or current.serves_node:  # a finalizer, whose thread may hold the store's lock
            return NOT_LOCAL
        for _ in range(_ATTEMPTS):
            machine = replica.machine
            moment = machine.write_sequence
            if moment % 2 or not _is_readable(replica):
                continue
            nested = current.reads_locally
            try:
                current.reads_locally = True
                result = read(machine, request)
            except CommandError, TooSlowForLoop, RaftkvError:  # the node's own read path handles these
                return NOT_LOCAL
            finally:
                current.reads_locally = nested
            if machine.write_sequence == moment and replica.machine is machine:
                return result
        return NOT_LOCAL


class TransactionReader:
    """Reads `machine` for one transaction. The state that replaces it may be older, so it reads no other.

    It leaves objects with a TTL to the node, because only that knows whether the entry that expires them is overdue.
    """

    def __init__(self, reader: LocalReader, machine: KvMachine) -> None:
        self._reader = reader
        self._machine = machine

    def is_current(self) -> bool:
        """Return whether the state has every acknowledged write. Only a cluster's sole member knows that by itself."""
        replica = self._reader._replica()
        if replica is None:
            return False
        raft, machine = replica.raft, self._machine
        is_sole_member = raft.role is Role.LEADER and len(raft.configuration.members) == 1
        return is_sole_member and machine.applied_term == raft.term and machine.applied_index >= raft.committed

    def read(self, reads: Sequence[Args]) -> tuple[int, list[Reply]] | None:
        """Return a number that identifies the present state, and the replies to `reads`; None if the node must reply."""
        found = self._reader._at_one_moment(self._replies, reads)
        return None if isinstance(found, NotLocal) else found

    def _replies(self, machine: KvMachine, reads: Sequence[Args]) -> tuple[int, list[Reply]] | NotLocal:
        if machine is not self._machine:
            return NOT_LOCAL
        replies: list[Reply] = []
        for args in reads:
            reply = _reply_without_ttl(machine, args)
            if not (reply is None or isinstance(reply, bytes | int | list)):
                return NOT_LOCAL
            replies.append(reply)
        return machine.write_sequence, replies


def _reply_without_ttl(machine: KvMachine, args: Args) -> Reply | NotLocal:
    """Return the reply to a transaction's read, or a failure if its object has a TTL."""
    if args[0] in (b"HGETALL", b"SMEMBERS"):  # their replies would need converting
        return NOT_LOCAL
    if (reply := _element_reply(machine, args)) is not ...:
        return reply
    read = parse_request(args)
    if not isinstance(read, Read) or read.slow:
        return NOT_LOCAL
    return machine.read_concurrently(read if machine.next_expiry_ms is None else UnlessExpired(read, _END_OF_TIME_MS))


def _element_reply(machine: KvMachine, args: Args) -> Reply | EllipsisType:
    """Return the reply to HGET or SISMEMBER on a collection without TTLs, or `...` if the command must be parsed."""
    if len(args) != 3 or args[0] not in (b"HGET", b"SISMEMBER"):
        return ...
    if args[0] == b"HGET":
        return machine.element_concurrently(args[1], HASH, args[2])
    stored = machine.element_concurrently(args[1], SET, args[2])
    return ... if stored is ... else int(stored is not None)


def _get_field(machine: KvMachine, place: tuple[bytes, bytes]) -> Reply:
    key, field = place
    stored = machine.element_concurrently(key, HASH, field)
    return machine.read_concurrently(GetField(key, field)) if stored is ... else stored


def _reply_to(machine: KvMachine, args: Args) -> Reply | NotLocal:
    if (reply := _element_reply(machine, args)) is not ...:
        return reply
    try:
        command = parse_request(args)
    except CommandError as error:
        return error.failure
    return NOT_LOCAL if command.kind is not Kind.READ or command.slow else machine.read_concurrently(command)


def _open_hash(machine: KvMachine, key: bytes) -> Iterator[Page] | NotLocal:
    """Return an iterator over the pages of a hash, which later writes do not affect."""
    keys = machine.keyspace_for(key)
    if keys is None:
        return NOT_LOCAL
    found = keys.collection(key, HASH)
    if found is None:
        return iter(())
    if found.packed:
        return iter([dict(hash_set.live_fields(keys, found))])
    rows = lasting_scan(keys.source, found.prefix, found.end)
    if hash_ttl.may_hide_fields(keys, found):
        rows = _without(rows, lasting_scan(keys.source, *hash_ttl.overdue_range(keys, found)))
    return _in_pages(rows)


def _without(
    rows: Iterator[tuple[bytes, bytes]], overdue: Iterator[tuple[bytes, bytes]]
) -> Iterator[tuple[bytes, bytes]]:
    hidden = {hash_ttl.field_of(row) for row, _ in overdue}
    for row, value in rows:
        if hash_set.name_of(row) not in hidden:
            yield row, value


def _in_pages(rows: Iterator[tuple[bytes, bytes]]) -> Iterator[Page]:
    field_at = PREFIX_BYTES + HASH_BYTES
    page: Page = {}
    size_bytes, most = 0, min(_FIRST_PAGE_ITEMS, _PAGE_ITEMS)
    for row, value in rows:
        page[row[field_at:]] = value
        size_bytes += len(value)
        if size_bytes > _PAGE_BYTES or len(page) == most:
            yield page
            page, size_bytes, most = {}, 0, _PAGE_ITEMS
    yield page
