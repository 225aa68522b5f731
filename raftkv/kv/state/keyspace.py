"""The interface between commands and the state: keys and values as of the log clock.

`Keyspace` reads. `Changes` also writes: it buffers the rows that a batch changes, so that they reach the store in one
atomic write. Each command runs under a savepoint (`kv.state.savepoints`).

Invariants:

* A value that has expired by the log clock is invisible, whether or not its row has been deleted.
* The buffered rows, and their order, depend only on the commands and the previous state, because the digest covers
  them.
* Writing a key replaces whatever it held, expired or not, including a collection and all its elements.

A hash, list, set, sorted set or stream is a `Collection`. Its elements are separate rows, or packed into its value row,
as `kv.types` defines. Commands never access a value row directly, and this module knows no specific command.

Commands report their costs through these methods. A read outside the log has one allowance, its *visits*, and moves to
a worker thread when that runs out. A command in an entry has visits and a `Budget` (`kv.limits.cost_limits`), and fails when
either runs out::

    method              call it for                     a read is charged     a command in an entry is charged
    spend(n)            n elements                      n visits              n visits and n `Budget.steps`
    visit(size)         one element                     spend(1 + size/512)   the same, and the element's memory
    visit_value(size)   a value that is not returned    spend(1 + size/4096)  the same
    look_up(n)          n names among the arguments     spend(n)              nothing; the entry's size bounds them
    work(n)             n microseconds of computation   spend(n/4)            `Budget.work`
    layout_work(n)      work on a packed collection     work(n)               `Budget.layout`; work(n) before version 4
    expect(n)           n elements, before the first    nothing, but it fails at once if spend(n) would
    foresee(n)          the same                        expect(n)             nothing

The charges in an entry are machine rules, so every replica must count the same. Caches differ between replicas, and
fast paths between releases. A fast path may therefore skip a read only if that read is *free*, which means that it
would be neither charged nor refused:

* The key has at most `SHORT_KEY_BYTES`, and the row at most `LONG_BYTES`. Longer ones are charged.
* The budget is not exhausted, so `Budget.check_read` cannot refuse. The hottest paths test `budget.steps` instead of
  `budget.is_exhausted`, which saves a call: most commands have spent no steps, and those cannot be exhausted.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from itertools import chain
from operator import itemgetter
from typing import Any, Final, NoReturn, Protocol

from xxhash import xxh3_64_digest

from raftkv.kv.limits.cost_limits import LONG_BYTES, SKIPPED_ROWS_PER_STEP, UNCOUNTED_ELEMENT_BYTES, TooSlowForLoop
from raftkv.kv.limits.size_limits import MAX_LOOKUP_BYTES, SIZE_LIMITS
from raftkv.kv.replies import Reply, fail
from raftkv.kv.rows.databases import (
    PLACEMENT,
    SPACES,
    SWAPS_ROW,
    Space,
    decode_index_row,
    index_start,
    placements,
    space_of_value,
)
from raftkv.kv.rows.encoding import (
    CHUNKED_STRING,
    COLLECTIONS_ROW,
    ELEMENTS,
    ELEMENTS_END,
    EXPIRIES,
    FEEDS_ROW,
    FIELD_EXPIRIES,
    FIELD_EXPIRIES_END,
    HASH,
    HEADER,
    HEADER_BYTES,
    OTHER_SPACES,
    OTHER_SPACES_END,
    SORTED_SET,
    STREAM,
    STRING,
    SWEEP_AGAIN,
    SWEEP_ROW,
    SWEPT_SPACES_ROW,
    VALUES,
    VALUES_END,
    Metadata,
    Value,
    decode_header,
    decode_value,
    header,
    raise_truncated,
)
from raftkv.kv.rows.ordered_rows import PendingNames
from raftkv.kv.rows.store import Part, Rows, Writes
from raftkv.kv.state import deletions
from raftkv.kv.state.access_log import AccessLog
from raftkv.kv.state.cleanup_debt import NO_DEBT
from raftkv.kv.state.keyspace_values import WRONG_TYPE, Values
from raftkv.kv.state.overwrite_filter import NO_FILTER
from raftkv.kv.state.pending_values import PendingValues
from raftkv.kv.state.read_ahead import ReadAhead
from raftkv.kv.state.repeated_reads import RepeatedReads
from raftkv.kv.state.savepoints import Savepoints
from raftkv.kv.types import chunked_string
from raftkv.kv.types.chunked_string import NO_CHUNKING, Sliceable
from raftkv.kv.types.collection import (
    PACKED_TYPES,
    PREFIX_BYTES,
    VALUE_ROW,
    Collection,
    RankMove,
    decode_collection,
    number_of,
    prefix_end,
)
from raftkv.kv.types.zset_bounds_cache import Bounds, BoundsCache
from raftkv.kv.versions.numbers import MACHINE_VERSION
from raftkv.kv.versions.rules import RULES

MAX_INLINE_ELEMENTS: Final = 2_000
"""Elements that a read may visit on the event loop."""

ELEMENTS_PER_COMMAND: Final = SIZE_LIMITS.elements
"""Elements that one write may visit at the newest version. Its other limits are in `kv.limits.cost_limits`."""

_STEP_SHIFT: Final = 9
"""An element costs one extra step per 2**9 bytes."""

ONE_VISIT_BYTES: Final = 1 << _STEP_SHIFT
"""A shorter element costs exactly one visit."""

_LONG_STEP_SHIFT: Final = 12
"""A value that is read but not returned costs one extra step per 2**12 bytes."""

STEPS_PER_SLICE: Final = 20_000
"""Applying an entry yields to the event loop after this many steps (`kv.limits.cost_limits`): some tens of milliseconds."""

_CHECKS_PER_SLICE: Final = 16

ROW_STEPS: Final = 8
"""Steps charged for changing one row, including the command's own overhead."""

_SEEK_BYTES: Final = 64 << 10
"""Seeking to the start of a range takes about as long as reading this many bytes."""

_STEPS_PER_VISIT: Final = 4
"""A read is charged one visit for this many steps of work."""

SEEK_STEPS: Final = 5
"""Steps of work charged for seeking to the start of a range."""

NAME_SHIFT: Final = 9
"""Building, hashing and looking up a row key costs one step of work per 2**9 bytes."""

SHORT_KEY_BYTES: Final = (1 << NAME_SHIFT) - 16
"""Looking up a key of at most this length is free in every database."""

LOAD_PER_ROW: Final = 2
"""The load that each changed row adds to its entry."""

FEW_ELEMENTS: Final = 64
"""Up to this many elements are deleted one by one. More are deleted as a range, whose tombstone slows later reads for a
while."""

BUCKET_ROWS: Final = 128
"""The most members in one bucket of a rank index (`kv.types.rank_index`). A machine rule, since version 2."""

_FEW_BYTES: Final = 64 << 10
"""Elements larger than this in total are deleted as a range too, because listing their row keys reads their values."""

_MANY_ROWS: Final = 50_000
"""Once a batch has changed this many rows, even few elements are deleted as a range: one DEL may name tens of thousands
of collections. A machine rule, since version 2."""

_FREE_PACKED_ROWS: Final = 1024
"""Until a batch has changed this many rows, rewriting a packed collection is charged only inside a transaction. No
other command can reach a limit that way, and the charge would cost more than the rewrite. A machine rule."""

_FLUSHED: Final = ((VALUES, VALUES_END), (ELEMENTS, ELEMENTS_END), (EXPIRIES, FIELD_EXPIRIES_END))
"""The ranges that FLUSHALL deletes, and `_FLUSHED_PREFIXES` the prefixes of their rows."""
_FLUSHED_PREFIXES: Final = (VALUES, ELEMENTS, EXPIRIES, FIELD_EXPIRIES)

_FLUSH_STEPS: Final = 40_000
"""FLUSHDB reads values for this many steps to find their expiry index rows: 5,000 short ones, or 150 MiB. A machine
rule, since version 5."""

_SPACE_SHIFT: Final = 56
"""The space is the top byte of the revision in a collection's ID."""


class Observer(Protocol):
    """Learns what the commands of an entry do (`kv.notifications.recorder`)."""

    messages: list[tuple[bytes, bytes]]
    """The channels and messages for this node's subscribers."""

    def admits_command(self) -> bool:
        """Return whether to apply the entry's next command. Only a replay of the past may defer it."""

    def applied(self, changes: Changes, command: Any, reply: Reply) -> None:
        """Note that `command` has succeeded."""

    def consumer_created(self, changes: Changes, key: bytes) -> None:
        """Note that a group of the stream at `key` has gained a consumer."""


class Keyspace(Values):
    """Read access to the keys at one point in time.

    Args:
        rows: the rows of the store.
        clock_ms: the log clock, which decides what has expired.
        now_ms: the time from which remaining TTLs are reported, if later than `clock_ms`. It never affects the state.
        visits: how many elements may be visited before `TooSlowForLoop` is raised; None for no limit.
    """

    rules = RULES[MACHINE_VERSION]
    limits = SIZE_LIMITS
    """Both are those of the newest version, except in an older entry."""
    bucket_rows = BUCKET_ROWS
    """A sorted set with more members has a rank index. In an entry of version 1, no set is that large."""
    exempts_layout = False
    """Whether `layout_work` is counted apart from the other limits. Only so in an entry, from version 4."""
    is_in_background = False
    """Whether this is a read on a worker thread, which is not charged for `elements`."""
    repeated: RepeatedReads | None = None
    """Set only for a read on the event loop."""
    _unpaid_work = 0

    def __init__(self, rows: Rows, clock_ms: int, now_ms: int = 0, visits: int | None = None) -> None:
        self._rows = rows
        self.clock_ms = clock_ms
        self.now_ms = max(clock_ms, now_ms)
        self._visits = visits

    @property
    def visits_left(self) -> int:
        """How many more elements may be visited; 0 if there is no limit."""
        return self._visits or 0

    def limit_visits(self, count: int) -> None:
        """Let the current command visit `count` more elements."""
        self._visits = count

    @property
    def lookup_bytes(self) -> int:
        """The most bytes of values that MGET or HMGET may return."""
        return MAX_LOOKUP_BYTES

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        self.read_bytes += _SEEK_BYTES
        found = super().elements(start, end, backwards=backwards)
        return found if self._visits is None else self._counted(found)

    def column(self, start: bytes, end: bytes, count: int, part: Part) -> Iterator[bytes]:
        """Like `elements`, for only one `part` of a range that has `count` rows."""
        return map(itemgetter(part), self.elements(start, end))

    def count_few(self, start: bytes, end: bytes) -> int:
        """Return the number of `elements` in a range that is known to have few. Raises like `visit`."""
        return sum(1 for _ in self.elements(start, end))

    def collects_nothing(self) -> None:
        """Declare that this read keeps no element that it visits, except those that pass through `collected`."""

    def collected[Item](self, items: Iterator[Item], size: Callable[[Any], int] = len) -> Iterator[Item]:
        """Iterate over `items`, which the read keeps in memory (`kv.state.background_keyspace`). `size` gives their bytes."""
        return items

    def ordered_rows(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the `ORDERED` rows with start <= name < end. The caller bounds or counts its visits."""
        return self._rows.scan(start, end)

    def overdue_rows(self, start: bytes, end: bytes) -> Iterator[bytes]:
        """Iterate over the keys of element rows that wait for `kv.apply.expiry`. Raises like `visit`."""
        return (row for row, _ in self.elements(start, end))

    def visit(self, size: int = 0) -> None:
        """Charge for one element of `size` bytes. Call this for elements that are looked up by name; `elements` charges
        by itself.

        Raises:
            TooSlowForLoop: the limit on visits is exceeded.
        """
        self.spend(1 + (size >> _STEP_SHIFT))

    def look_up(self, count: int) -> None:
        """Charge a read for looking up `count` names given as arguments. Raises like `visit`."""
        self.spend(count)

    def visit_value(self, size: int) -> None:
        """Charge for reading a value of `size` bytes that is not returned. Raises like `visit`."""
        self.spend(1 + (size >> _LONG_STEP_SHIFT))

    def spend(self, steps: int) -> None:
        """Charge the equivalent of visiting `steps` elements.

        Raises:
            TooSlowForLoop: the limit on visits is exceeded.
        """
        if self._visits is not None:
            if self._visits < steps:
                self._refuse()
            self._visits -= steps
            self._step(steps)

    def work(self, steps: int) -> None:
        """Charge for computation that is not proportional to the elements visited. A step is about 1 microsecond.
        Raises like `spend`."""
        visits, self._unpaid_work = divmod(self._unpaid_work + steps, _STEPS_PER_VISIT)
        self.spend(visits)

    def layout_work(self, steps: int) -> None:
        """Like `work`, for searching or decoding a packed collection."""
        self.work(steps)

    def visit_key(self, kind: int, size: int) -> None:
        """Like `visit_value`, for a key of type `kind`."""
        self.visit_value(size)

    def expect(self, count: int) -> None:
        """Fail now, before any work is done, if visiting `count` elements would exceed the limit. Raises
        like `visit`."""
        if self._visits is not None and self._visits < count:
            self._refuse()

    def _counted(self, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in found:
            self.visit(len(row[0]) + len(row[1]))
            yield row

    def foresee(self, count: int) -> None:
        """Like `expect`, but only to move a read off the event loop early. An entry ignores it."""
        if self._visits is not None:
            self.expect(count)

    def _refuse(self) -> NoReturn:
        raise TooSlowForLoop

    def _step(self, steps: int) -> None:
        """Hook for subclasses, called after `steps` visits have been charged."""

    def count(self) -> int:
        """Return the number of live keys. May visit every value row, but reads only the values that may have expired."""
        space = self.space
        expired = self._expiring(space.expiries, index_start(space.expiries, self.clock_ms))
        return self._rows.count(space.values, space.values_end) - sum(1 for _ in expired)

    def remaining_ttls_ms(self) -> Iterator[int]:
        """Yield the remaining TTL of every key that has one."""
        index = self.space.expiries
        for due_ms in self._expiring(index_start(index, self.clock_ms), prefix_end(index)):
            yield due_ms - self.clock_ms

    def _expiring(self, start: bytes, end: bytes) -> Iterator[int]:
        """Yield the expiry times of the selected database's keys in a range of its expiry index."""
        for name, _ in self._rows.scan(start, end):
            due_ms, space, key = decode_index_row(name)
            value = self._rows.get(space.value_key(key)) if space is self.space else None
            if value is not None and decode_header(value)[1] == due_ms:
                yield due_ms

    def scan(self, hashed: int) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the value rows in key-hash order, starting at hash `hashed`. Expired rows are included."""
        return self._rows.scan(self.space.values + hashed.to_bytes(8), self.space.values_end)


class ScriptExecutor(Protocol):
    """Executes the scripts of one entry; see `kv.scripts`."""

    def execute(self, script: Any, changes: Changes) -> Reply:
        """Apply `script` to `changes`, and return its reply."""

    def delay_ms(self) -> int:
        """Return how long the scripts so far took on the leader, or 0 if that was negligible."""


class Changes(Keyspace, Savepoints):
    """The keyspace of a batch that is being applied: the stored rows, overlaid with the batch's own writes.

    Counting and scanning keys are charged for each key. Version 1 refuses them.

    Args:
        rows: the rows of the store before the batch.
        index: the entry's index, which becomes the revision of every value that it writes.
        clock_ms: the log clock for this batch.
        version: the machine version whose rules apply.
        collections: the number of collections in the store.
        bounds: the cached bounds of sorted sets (`BoundsCache`) before the batch.
        steps_per_slice: see `slice_is_over`.
    """

    # CPython accesses the attributes and methods of an object more slowly once its `__dict__` has 30 entries.
    __slots__ = (
        "_bounds_before",
        "_dropped",
        "_dropped_prefixes",
        "_plain_header",
        "_steps_per_slice",
        "_undo",
        "access_log",
        "budget",
        "chunking",
        "collections",
        "debt",
        "exempts_layout",
        "faults",
        "index",
        "limits",
        "may_have_ttls",
        "pushed",
        "rank_moves",
        "rows",
        "rules",
        "sessions_ms",
        "stored",
        "version",
    )  # fmt: skip

    term = 0
    """The term of the entry."""
    is_sharded = False
    scripts: ScriptExecutor
    _cleared_ranges: tuple[tuple[bytes, bytes], ...] = ()
    observer: Observer | None = None
    overwrites = NO_FILTER
    """Knows which stored values a SET can overwrite without reading them."""
    expired = 0
    """How many expired keys were deleted."""
    read_lookups = 0
    """The part of `lookups` that read commands made, and `read_misses` that of `misses`."""
    read_misses = 0
    has_backlog = False
    """Whether this entry's cleanup stopped at a limit."""
    overdue_visits = 0
    """How many `overdue_rows` the commands have visited."""
    first_due_ms: int | None = None
    sessions_ms: int
    """The session clock for this batch (`kv.sessions`)."""
    drops_replies_before_ms = 0
    """Sessions that were last used before this time on that clock lose their stored replies."""
    _made = 0
    """How many IDs `new_number` has allocated in this batch."""
    _slice_start = 0
    """The step count at the start of the current slice."""

    def __init__(
        self,
        rows: Rows,
        index: int,
        clock_ms: int,
        version: int,
        collections: int = 0,
        bounds: dict[bytes, Bounds] | None = None,
        steps_per_slice: int = STEPS_PER_SLICE,
    ) -> None:
        self.rules = rules = RULES[version]
        """What this batch's version does differently from others."""
        self.limits, self.exempts_layout = rules.limits, rules.limits_ignore_layout
        if not rules.indexes_ranks:
            self.bucket_rows = 1 << 64
        super().__init__(rows, clock_ms, visits=self.limits.elements)
        self.stored = rows
        """The rows before the batch."""
        self.index = index
        self.version = version
        self.rows: Writes = {}
        self.access_log: AccessLog | None = None
        self.faults: list[Exception] = []
        """Unexpected exceptions that commands raised."""
        self.budget = rules.budget()
        self.collections = collections
        """The current number of collections, including chunked strings."""
        self.chunking = NO_CHUNKING
        """Which strings are written in chunks. The state machine sets it from version 6 on."""
        self._dropped: list[tuple[bytes, bytes]] = []
        """Ranges of element rows to delete."""
        self._dropped_prefixes: set[bytes] = set()
        """The prefixes of collections with a pending range deletion. The deleted rows stay visible until the batch is
        written, so these collections must not be scanned as a whole."""
        self._undo: list[tuple[bytes, bytes | None] | Callable[[], None]] = []
        self._steps_per_slice = steps_per_slice
        self.pushed: dict[bytes, None] = {}
        """Keys whose blocked clients should retry, in order: collections that gained elements or were renamed, and
        streams that were deleted. Rollback does not remove keys, so a wake-up may be spurious."""
        self._plain_header = header(STRING, index, 0)
        self._bounds_before = bounds or {}
        self.debt = NO_DEBT
        """The cleanup that this entry adds to the fixed amount."""
        self.may_have_ttls = rules.deletes_stale_index_rows
        """Whether a SET must look for an old TTL. A node that knows of none may clear this, which changes no result."""
        self.rank_moves: dict[bytes, list[tuple[Collection, list[RankMove]]]] = {}
        """For the prefix of a sorted set, each command's changes that its rank index does not include yet."""

    @property
    def lookup_bytes(self) -> int:
        """Less than outside an entry, because every replica builds the reply."""
        return self.limits.reply_bytes

    @cached_property
    def bounds(self) -> BoundsCache:
        """The cached bounds of sorted sets."""
        return BoundsCache(self._bounds_before)

    @cached_property
    def has_feeds(self) -> bool:
        """Whether any hash may be tracked (`kv.coordination.hash_feeds`)."""
        return self._rows.get(FEEDS_ROW) is not None

    @cached_property
    def outgrown_at(self) -> dict[bytes, tuple[int, int]]:
        """By ID, the count and size at which a collection's conversion was first postponed (`kv.types.conversion`)."""
        return {}

    @cached_property
    def _read_ahead(self) -> ReadAhead:
        return ReadAhead()

    def row(self, name: bytes) -> bytes | None:
        """Return the value of a row, including this batch's changes."""
        if len(name) >> NAME_SHIFT:
            self.budget.work(len(name) >> NAME_SHIFT)
        if name in self.rows:
            return self.rows[name]
        return None if self.cleared and name.startswith(self.cleared) else self._rows.get(name)

    def value(self, key: bytes, joined: bool = True) -> Value | None:
        """Return the value of `key`, including this batch's changes.

        Raises:
            CommandError: the budget for reading long values is exhausted.
        """
        if self.budget.steps:  # otherwise the check cannot fail
            self.budget.check_read(key)
        value = Values.value(self, key, joined)  # `super()` is slower
        if value is not None and len(value.data) > LONG_BYTES:
            self._charge_read(key, value.type, len(value.data))
        return value

    def metadata(self, key: bytes) -> Metadata | None:
        """See `Values.metadata`. Charges and raises exactly like `value` without `joined`."""
        if self.budget.steps:
            self.budget.check_read(key)
        found = Values.metadata(self, key)
        if found is not None and found.size > LONG_BYTES and not found.chunked:
            self._charge_read(key, found.type, found.size)
        return found

    def string_length(self, key: bytes) -> int:
        """See `Values.string_length`. Charges and raises exactly like `sliceable_string`."""
        self.budget.check_read(key)
        return super().string_length(key)

    def sliceable_string(self, key: bytes) -> Sliceable | None:
        """See `Values.sliceable_string`. Charges and raises like `string`, but for no chunk that is not read."""
        self.budget.check_read(key)
        return super().sliceable_string(key)

    def charge_string_read(self, key: bytes, size: int) -> None:
        """See `Budget.read`."""
        self.budget.read(key, size)

    def any_exists(self, keys: list[bytes]) -> bool:
        """Return whether one of `keys` has a `value`, with the same charges, but faster for keys that have no row."""
        prefix, rows, store, budget = self.space.values, self.rows, self._rows, self.budget
        for key in keys:
            name = prefix + xxh3_64_digest(key) + key
            is_free = len(key) <= SHORT_KEY_BYTES and not budget.steps
            if is_free and not self.cleared and name not in rows and store.get(name) is None:
                self.lookups += 1
                self.misses += 1
            elif self.metadata(key) is not None:
                return True
        return False

    def string(self, key: bytes) -> bytes | None:
        """Return the string at `key`, including this batch's changes.

        Raises:
            CommandError: WRONGTYPE, or as for `value`.
        """
        self.budget.check_read(key)
        data = super().string(key)
        if data is not None:
            self.budget.read(key, len(data))
        return data

    def long_row(self, name: bytes) -> bytes | None:
        """Return a row that may be long, including this batch's changes.

        Raises:
            CommandError: the budget for reading long values is exhausted.
        """
        if self.budget.steps:
            self.budget.check_read(name)
        data = self.row(name)
        if data is not None and len(data) > LONG_BYTES:  # most rows are short, and need no accounting
            self.read_bytes += len(data)
            self._charge_read(name, data[0] if space_of_value(name) else STRING, len(data))
        return data

    def _charge_read(self, name: bytes, kind: int, size: int) -> None:
        if kind != STRING and self.exempts_layout:
            self.budget.copy_packed(size)
        else:
            self.budget.read(name, size)

    def _charge_rewrite(self, key: bytes, kind: int, size: int) -> None:
        if kind != STRING and self.exempts_layout:
            self.budget.copy_packed(size, held=self.rows.get(self.space.value_key(key)) is None)
        else:
            self.budget.write(key, size)

    def has_changed(self, key: bytes, watched: int) -> bool:
        """Return whether `key` has changed since its revision was `watched`, or that is no longer known."""
        revision = self.revision(key)
        if not (revision < watched < 0 and self.rules.lists_deleted_keys):
            return revision != watched
        # The key was missing and still is. Its revision may have moved with the deletion of another key.
        return self._revision(key, deletions.last_of_key(self.row(self.space.deletion_key(key)), key)) < watched

    def count(self) -> int:
        """Return the number of live keys, including this batch's changes. Raises like `scan`."""
        if not self.rules.scans_in_transactions:
            fail("the keys cannot be counted inside a transaction")
        return sum(not 0 < decode_header(row)[1] < self.clock_ms for _, row in self.scan(0))

    def scan(self, hashed: int) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the value rows, including this batch's changes. No key may be written meanwhile.

        Raises:
            CommandError: during the iteration, when the budget is exhausted.
        """
        if not self.rules.scans_in_transactions:
            fail("the keys cannot be scanned inside a transaction")
        self.budget.step(0)
        self.budget.work(SEEK_STEPS)
        if self._pending_values is None:
            self._pending_values = PendingValues()
        stored = iter(()) if self.space.values.startswith(self.cleared) else super().scan(hashed)
        start = self.space.values + hashed.to_bytes(8)
        return self._charged(self._pending_values.scan(stored, self.rows, self.space, start))

    def _charged(self, found: Iterator[tuple[bytes, bytes | None]]) -> Iterator[tuple[bytes, bytes]]:
        for name, row in found:
            self.visit_key(row[0] if row else STRING, len(name) + len(row or b""))
            if row is not None:
                yield name, row

    # Slots. An unsharded cluster has no limits; see `kv.shards.ownership`.

    def serves(self, keys: Iterable[bytes]) -> bool:
        """Return whether this group serves each of `keys` of database 0."""
        return True

    def check_keys(self, database: int, keys: Iterable[bytes]) -> None:
        """Raise `Misrouted` unless the current command may use `keys`."""

    def check_databases(self, first: int, second: int) -> None:
        """Raise `CommandError` or `Misrouted` unless keys may pass between two databases."""

    # Values

    def put_string(self, key: bytes, data: bytes) -> None:
        """Set `key` to the string `data`, without a TTL.

        This is the hot path. Unless collections or TTLs exist, it reads nothing and calls no other method.
        """
        name = self.space.values + xxh3_64_digest(key) + key
        if len(data) > self.chunking.threshold_bytes:
            old = self._put_chunked(name, data, 0)
            if old is not None and (old_due_ms := decode_header(old)[1]):
                self.put_row(self.space.expiry_key(old_due_ms, key), None)
            return
        rows = self.rows
        # The old value matters if it has element rows or an expiry row to delete. The filter can rule that out, but it
        # differs between replicas, so it is asked only if the read is free.
        if (self.collections or self.may_have_ttls) and (
            name in rows  # the filter knows only the stored rows
            or self.budget.steps  # the read may be refused
            or len(key) > SHORT_KEY_BYTES  # the read may be charged
            or self.overwrites.must_read((name,), self.space)
        ):
            old = self._displace(name) if self.collections else self._uncharged_row(name)
            if self.may_have_ttls and old is not None and (due_ms := decode_header(old)[1]):
                self.put_row(self.space.expiry_key(due_ms, key), None)
        if name in rows:
            self._undo.append((name, rows[name]))
        rows[name] = self._plain_header + data

    def _put_chunked(self, name: bytes, data: bytes, expiry_ms: int) -> bytes | None:
        """Write the value row `name` and the chunks of the string `data`. Return the old value row."""
        key, old = self.space.key_of(name), self._uncharged_row(name)
        if old is not None and old[0] == CHUNKED_STRING:
            string = chunked_string.decode(key, old)
        else:
            if old is not None and old[0] != STRING:
                self._displace(name)
            self._count(1, self.space)
            string = chunked_string.new(key, self.new_number(), self.chunking)
        string.expiry_ms = expiry_ms
        chunked_string.replace(self, string, data)
        self.put_row(name, string.encode_row(self.index))
        return old

    def _uncharged_row(self, name: bytes) -> bytes | None:
        """Like `long_row`, for a read that not every replica makes."""
        if name in self.rows or name.startswith(self.cleared):
            return self.rows.get(name)
        row = self._rows.get(name)
        if row is not None and len(row) > LONG_BYTES:
            self.budget.read_locally(len(row))
        return row

    def put(self, key: bytes, kind: int, data: bytes, expiry_ms: int, before: Value | Metadata | None) -> None:
        """Set `key` to `data` of type `kind`, expiring at `expiry_ms` (0 for never). `before` is the current value.

        An existing collection keeps its elements only if `data` describes that same collection.
        """
        name = self.space.value_key(key)
        if kind == STRING and len(data) > self.chunking.threshold_bytes:
            self._put_chunked(name, data, expiry_ms)
        else:
            # Without a current value, the row may still hold an expired collection.
            if self.collections and (before is None or before.type != STRING or before.chunked):
                self._displace(name, None if kind == STRING else data)
            self.put_row(name, header(kind, self.index, expiry_ms) + data)
        due_before_ms = 0 if before is None else before.expiry_ms
        if due_before_ms == expiry_ms:
            return
        if due_before_ms:
            self.put_row(self.space.expiry_key(due_before_ms, key), None)
        if expiry_ms:
            self.put_row(self.space.expiry_key(expiry_ms, key), b"")
            self.note_due(expiry_ms)

    def note_due(self, due_ms: int) -> None:
        """Record that this batch has put a row for `due_ms` into an expiry index."""
        if self.first_due_ms is None or due_ms < self.first_due_ms:
            self.first_due_ms = due_ms
            self.may_have_ttls = self.rules.deletes_stale_index_rows

    def rewrite(self, key: bytes, kind: int, data: bytes, expiry_ms: int, before: Value | Metadata | None) -> None:
        """Like `put`, for `data` that comes from the state and not from the command. It is charged, since a short
        command can rewrite a long value.

        Raises:
            CommandError: the budget for rewriting long values is exhausted.
        """
        self._charge_rewrite(key, kind, len(data))
        self.put(key, kind, data, expiry_ms, before)

    def delete(self, key: bytes, before: Value | Metadata) -> None:
        """Delete `key`, whose current value is `before`."""
        self._remove(self.space.value_key(key), CHUNKED_STRING if before.chunked else before.type)
        self._note_deletion(key, self.index)
        if before.expiry_ms:
            self.put_row(self.space.expiry_key(before.expiry_ms, key), None)

    def _remove(self, name: bytes, kind: int) -> None:
        """Delete the value row `name`, which may have expired, and the elements of its value of type `kind`."""
        if self.collections and kind != STRING:
            self._displace(name)
        self.put_row(name, None)

    def expire(self, key: bytes, row: bytes) -> None:
        """Delete the expired value row `row` of `key`, without changing what `revision` returns."""
        kind, _, revision, _ = HEADER.unpack_from(row)
        self.expired += 1
        self._remove(self.space.value_key(key), kind)
        if self.rules.lists_deleted_keys or revision > self._number(self.space.deletion_key(key)):
            self._note_deletion(key, revision)

    def _note_deletion(self, key: bytes, revision: int) -> None:
        name = self.space.deletion_key(key)
        if self.rules.lists_deleted_keys:
            self.put_row(name, deletions.with_deletion(self.row(name), key, revision))
        else:
            self.put_row(name, revision.to_bytes(8))

    def move(self, key: bytes, to: bytes, before: Value, displaced: Value | Metadata | None) -> None:
        """Rename `key`, whose value is `before`, to `to`, whose value is `displaced`. Keeps the TTL and visits no
        elements. `before` must not be `joined`."""
        name = self.space.value_key(key)
        self.put_row(name, None)
        self._note_deletion(key, self.index)
        if before.expiry_ms:
            self.put_row(self.space.expiry_key(before.expiry_ms, key), None)
        self.rewrite(to, before.type, before.data, before.expiry_ms, displaced)
        if before.type == HASH and (due_ms := decode_collection(key, before).first):
            self.put_row(self.space.field_expiry_key(due_ms, key), None)
            self.put_row(self.space.field_expiry_key(due_ms, to), b"")
        if before.type == CHUNKED_STRING:
            self.budget.rename(key, to, len(self.sliceable(key, before)))
        elif before.type != STRING:
            self.pushed[to] = None
        if before.type == STREAM:
            self.pushed[key] = None

    # Databases

    def _swaps(self) -> bytes | None:
        return self.rows.get(SWAPS_ROW) or self._rows.get(SWAPS_ROW)

    def select_space(self, space: Space) -> None:
        """Select the database whose keys are in `space`."""
        if space is not self.space:
            self.select([number for number, _ in placements(self._swaps())].index(space.number))

    def swap(self, first: int, second: int) -> None:
        """Exchange the keys of two databases."""
        self.check_databases(first, second)
        places = placements(self._swaps())
        places[first], places[second] = (places[second][0], self.index), (places[first][0], self.index)
        self.put_row(SWAPS_ROW, b"".join(PLACEMENT.pack(*place) for place in places))
        self.swapped = True
        self.select(self.database)

    def clear(self) -> None:
        """Delete every key of every database with range deletions. The cost depends only on how many rows this batch
        has changed.

        Raises:
            CommandError: the budget is exhausted.
        """
        self.budget.overhead(len(self.rows) >> 1)
        others = self._has_rows(OTHER_SPACES)
        used = [space for space in (SPACES if others else SPACES[:1]) if self._has_rows(space.values)]
        if others:
            self._flush((*_FLUSHED_PREFIXES, OTHER_SPACES), (*_FLUSHED, (OTHER_SPACES, OTHER_SPACES_END)))
        else:
            self._flush(_FLUSHED_PREFIXES, _FLUSHED)
        self._dropped = []
        self.rows.pop(COLLECTIONS_ROW, None)
        self._count(-self.collections, SPACES[0])
        for space in used:
            self.put_row(space.cleared_row, self.index.to_bytes(8))
            if space.number:
                self.put_row(space.collections_row, None)

    def clear_selected(self) -> None:
        """Like `clear`, for the selected database only."""
        space = self.space
        if not space.number and not self._has_rows(OTHER_SPACES):
            self.clear()
            return
        self.budget.overhead(len(self.rows) >> 1)
        if not self._has_rows(space.values):
            return
        prefixes = (space.values, space.elements, *(() if space.number else (space.expiries, space.field_expiries)))
        if space.number and self.rules.deletes_stale_index_rows:
            self._clear_shared_indexes()
        self._flush(prefixes, tuple((prefix, prefix_end(prefix)) for prefix in prefixes))
        if space.number:
            collections = self._number(space.collections_row)
        else:
            collections = self.collections - sum(self._number(other.collections_row) for other in SPACES[1:])
        self._count(-collections, space)
        self.put_row(space.cleared_row, self.index.to_bytes(8))

    def _clear_shared_indexes(self) -> None:
        """Delete the expiry index rows of the selected database, or leave them to `kv.apply.index_sweep` if it is large."""
        space = self.space
        if not any(map(self._has_rows, (space.expiries, space.field_expiries))):
            return
        sweep = self.row(SWEEP_ROW)
        if self.rules.flushes_own_index_rows:
            if (names := self._few_index_rows()) is not None:
                for name in names:
                    self.put_row(name, None)
                return
            if (spaces := self._number(SWEPT_SPACES_ROW)) or sweep is None:  # otherwise a sweep of all is in progress
                self.put_row(SWEPT_SPACES_ROW, (spaces | 1 << space.number).to_bytes(2))
        self.put_row(SWEEP_ROW, SWEEP_AGAIN + (sweep or b"")[1:])

    def _few_index_rows(self) -> list[bytes] | None:
        """Return the expiry index rows of the selected database, or None if it takes too long to read its values."""
        space, names, steps_left = self.space, [], _FLUSH_STEPS
        stored = () if space.values.startswith(self.cleared) else self._rows.scan(space.values, space.values_end)
        written = ((name, row) for name, row in self.rows.items() if row and name.startswith(space.values))
        for name, row in chain(written, (each for each in stored if each[0] not in self.rows)):
            steps = ROW_STEPS + (len(name) + len(row) >> _LONG_STEP_SHIFT)
            if (steps_left := steps_left - steps) < 0:
                return None
            self.budget.overhead(steps)
            key, (kind, expiry_ms) = space.key_of(name), decode_header(row)
            if expiry_ms:
                names.append(space.expiry_key(expiry_ms, key))
            if kind == HASH and (due_ms := decode_collection(key, decode_value(row)).first):
                names.append(space.field_expiry_key(due_ms, key))
        return names

    def _flush(self, prefixes: tuple[bytes, ...], ranges: tuple[tuple[bytes, bytes], ...]) -> None:
        """Delete the rows with `prefixes`, which `ranges` cover."""
        before = self.rows, self.cleared, self._cleared_ranges, self._dropped

        def undo() -> None:
            self.rows, self.cleared, self._cleared_ranges, self._dropped = before

        self._undo.append(undo)
        self.rows = {name: row for name, row in self.rows.items() if not name.startswith(prefixes)}
        self.cleared = tuple(dict.fromkeys(self.cleared + prefixes))
        self._cleared_ranges = tuple(dict.fromkeys(self._cleared_ranges + ranges))

    def _has_rows(self, prefix: bytes) -> bool:
        """Return whether a row with `prefix` exists. May return True if this batch deleted the last one."""
        stored = () if prefix.startswith(self.cleared) else self._rows.scan(prefix, prefix_end(prefix), limit=1)
        return any(stored) or any(row is not None and name.startswith(prefix) for name, row in self.rows.items())

    # Collections

    def collection(self, key: bytes, kind: int) -> Collection | None:
        """See `Values.collection`. This counts the same, and is faster for a missing key or a short value row."""
        if len(key) > SHORT_KEY_BYTES or self.budget.is_exhausted:  # the read is not free
            return super().collection(key, kind)
        row = self.row(self.space.values + xxh3_64_digest(key) + key)
        if row is None:
            self.lookups += 1
            self.misses += 1
            return None
        if len(row) == VALUE_ROW.size or (VALUE_ROW.size < len(row) <= LONG_BYTES and kind in PACKED_TYPES):
            found, _, _, expiry_ms, number, count, first = VALUE_ROW.unpack_from(row)
            if found == kind and not 0 < expiry_ms < self.clock_ms:
                self.lookups += 1
                self.read_bytes += len(row)
                return Collection(key, kind, number, count, first, expiry_ms, None, row[VALUE_ROW.size :])
        return super().collection(key, kind)

    def open(self, key: bytes, kind: int) -> Collection:
        """Return the collection of type `kind` at `key`, or a new empty one. A new one exists once it is saved with
        elements.

        Raises:
            CommandError: WRONGTYPE.
        """
        name = self.space.values + xxh3_64_digest(key) + key
        row = self.long_row(name)
        if row is not None:
            if len(row) == VALUE_ROW.size or (len(row) > VALUE_ROW.size and kind in PACKED_TYPES):
                found, _, _, expiry_ms, number, count, first = VALUE_ROW.unpack_from(row)
                if found == kind and not 0 < expiry_ms < self.clock_ms:
                    packed = row[VALUE_ROW.size :]
                    return Collection(key, kind, number, count, first, expiry_ms, (name, row, expiry_ms), packed)
            found, expiry_ms = decode_header(row)
            if not 0 < expiry_ms < self.clock_ms:
                return raise_truncated(row[HEADER_BYTES:]) if found == kind else fail(WRONG_TYPE, "WRONGTYPE")
            self.expire(key, row)  # delete the old value's index rows before the new value creates its own
        return Collection(key, kind, self.new_number(), 0, 0, 0, (name, None, 0))

    def new_number(self) -> bytes:
        """Allocate a unique ID for a collection, a consumer group or a consumer."""
        self._made += 1
        return number_of(self.space.number << _SPACE_SHIFT | self.index, self._made)

    def save(self, collection: Collection) -> None:
        """Write the value row of a changed collection, or delete its key if the collection is now empty.

        Raises:
            CommandError: the budget for rewriting long values is exhausted.
        """
        key, packed = collection.key, collection.packed
        if packed and collection.count and (self._transaction is not None or len(self.rows) > _FREE_PACKED_ROWS):
            self._charge_rewrite(key, collection.kind, len(packed))
        if collection.opened and collection.count and len(key) <= SHORT_KEY_BYTES and (packed or not self.budget.steps):
            # The common case: the row is as `open` found it, and no rule charges for reading it again. For a packed
            # collection that is a machine rule, because its row may be long. For any other, the read must be free.
            name, row, expiry_ms = collection.opened
            if self.rows.get(name, row) is row and collection.expiry_ms == expiry_ms:
                if row is None:
                    self._count(1, self.space)
                self.put_row(name, collection.encode_row(self.index))
                return
        if collection.count and self._save_in_place(collection):
            return
        before = self.value(key)
        if collection.count:
            if before is None:
                self._count(1, self.space)
            self.put(key, collection.kind, collection.encode(), collection.expiry_ms, before)
        elif before is not None:
            self._count(-1, self.space)
            self.note_first_due(collection, 0)
            self.put_row(self.space.value_key(key), None)
            self._note_deletion(key, self.index)
            if before.expiry_ms:
                self.put_row(self.space.expiry_key(before.expiry_ms, key), None)

    def _save_in_place(self, collection: Collection) -> bool:
        """Write the value row if it holds this collection with this TTL, and reading it is free. Return whether so."""
        if len(collection.key) > SHORT_KEY_BYTES or self.budget.is_exhausted:
            return False
        name = self.space.value_key(collection.key)
        row = self.row(name)
        if row is None or row[0] != collection.kind or not VALUE_ROW.size <= len(row) <= LONG_BYTES:
            return False
        _, _, _, expiry_ms, number, _, _ = VALUE_ROW.unpack_from(row)
        if number != collection.number or expiry_ms != collection.expiry_ms or 0 < expiry_ms < self.clock_ms:
            return False
        self.read_bytes += len(row)  # as in `value`, because machine rules depend on this count
        self.put_row(name, collection.encode_row(self.index))
        return True

    def note_first_due(self, collection: Collection, due_ms: int) -> None:
        """Record that no field of a hash expires before `due_ms`; 0 means that none expires. The caller must save the
        collection."""
        if collection.kind != HASH or collection.first == due_ms:
            return
        if collection.first:
            self.put_row(self.space.field_expiry_key(collection.first, collection.key), None)
        if due_ms:
            self.put_row(self.space.field_expiry_key(due_ms, collection.key), b"")
            self.note_due(due_ms)
        collection.first = due_ms

    def keep(self, collection: Collection) -> None:
        """Like `save` for an existing collection, but keep its revision, so that WATCH sees no change.

        No element may have changed, because `kv.state.repeated_reads` would see no change either.
        """
        name = self.space.value_key(collection.key)
        row = self.row(name)
        if row is not None and row[HEADER_BYTES:] != collection.encode():
            self.put_row(name, row[:HEADER_BYTES] + collection.encode())

    def put_element(self, collection: Collection, name: bytes, value: bytes | None) -> None:
        """Set the element row `name` of `collection`. None deletes it."""
        if value is None:
            gone = self._pending_keys.gone
            gone[collection.prefix] = gone.get(collection.prefix, 0) + 1
            self.put_row(name, None)
            return
        rows = self.rows
        if name in rows:
            self._undo.append((name, rows[name]))
        if rows.get(name) is None:
            self._pending_keys.new.setdefault(collection.prefix, []).append(name)
        rows[name] = value
        if collection.kind == SORTED_SET and (undo := self.bounds.added(name)):
            self._undo.append(undo)

    def try_put_fields(self, collection: Collection, rows: dict[bytes, bytes]) -> bool:
        """Set and count the element `rows` of a hash in bulk, if none of them costs a step or needs an undo record.

        Otherwise change nothing, and return False. The result is exactly that of reading and putting each row.
        """
        if not rows or self.budget.steps or self.cleared or max(map(len, rows)) >> NAME_SHIFT:
            return False
        if not rows.keys().isdisjoint(self.rows.keys()):
            return False
        new = 0
        for old in map(self._rows.get, rows):
            if old is None:
                new += 1
            elif len(old) > LONG_BYTES:
                return False
        collection.count += new
        self._pending_keys.new.setdefault(collection.prefix, []).extend(rows)
        self.rows.update(rows)
        return True

    def drop_elements(self, collection: Collection) -> None:
        """Delete all element rows of `collection`, at a cost that is bounded whatever their number and size."""
        if collection.packed:
            return
        start, end = collection.prefix, collection.end
        if moves := self.rank_moves.pop(start, None):  # the rank index is deleted too
            self._undo.append(lambda: self.rank_moves.update({start: moves}))
        # Row deletions leave no range tombstone, but they need a scan, which would also find rows that are dropped.
        if (
            max(collection.count, collection.group_rows) <= FEW_ELEMENTS
            and collection.prefix not in self._dropped_prefixes
            and (len(self.rows) < _MANY_ROWS or not self.rules.drops_ranges_in_large_batches)
        ):
            names = self._few_names(collection)
            if names is not None:
                for name in names:
                    self.put_row(name, None)
                return
        self.drop_range(collection, start, end)

    def _few_names(self, collection: Collection) -> list[bytes] | None:
        """Return the row keys of a collection with few elements, or None if the elements are large."""
        self.budget.check_read(collection.prefix)
        names: list[bytes] = []
        size = 0
        for name, value in self.walk(*collection.bounds):
            names.append(name)
            size += len(value) + len(name) * self.rules.counts_name_bytes
            if size > _FEW_BYTES:
                break
        self.read_bytes += size
        self.budget.read(collection.prefix, size)
        return names if size <= _FEW_BYTES else None

    def has_dropped_range(self, collection: Collection) -> bool:
        """Return whether this batch has called `drop_range` on `collection`."""
        return collection.prefix in self._dropped_prefixes

    def drop_range(self, collection: Collection, start: bytes, end: bytes) -> None:
        """Delete the element rows start <= row < end of `collection` with one range deletion.

        The rows stay visible until the batch is written, so the batch must not read one of them unless it has put that
        row again.
        """
        for name in self._pending_keys.between(self.rows, collection.prefix, start, end):
            if name in self.rows:
                self.put_row(name, None)  # the store deletes ranges before it writes rows
        self._dropped_prefixes.add(collection.prefix)
        dropped = self._dropped
        dropped.append((start, end))

        def undo() -> None:
            dropped.pop()  # later ranges have already been undone

        self._undo.append(undo)

    def drop_ranges(self, ranges: tuple[tuple[bytes, bytes], ...]) -> None:
        """Delete the `ranges` of another `Changes`. No command may follow."""
        self._dropped += ranges

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over element rows, including this batch's changes, even those made during the iteration.

        Raises:
            CommandError: during the iteration, when the budget is exhausted.
        """
        self.budget.step(0)  # an element's size is unknown until it is read, so read none without steps left
        return self._counted(self.walk(start, end, backwards=backwards))

    def overdue_rows(self, start: bytes, end: bytes) -> Iterator[bytes]:
        """Charge them as layout work, because a client cannot foresee them, and add them to the entry's debt."""
        for row, _ in self.walk(start, end):
            self.layout_work(1 + (len(row) >> NAME_SHIFT))
            self.overdue_visits += 1
            yield row

    def expect(self, count: int) -> None:
        """Fail now if visiting `count` elements would exceed the budget."""
        super().expect(count)
        self.budget.expect(count)

    def foresee(self, count: int) -> None:
        """Do nothing: an entry is charged for the elements that it visits before it fails."""

    def work(self, steps: int) -> None:
        """See `Budget.work`."""
        self.budget.work(steps)

    def layout_work(self, steps: int) -> None:
        """See `Budget.layout`."""
        if self.exempts_layout:
            self.budget.layout(steps)
        else:
            self.budget.work(steps)

    def visit_key(self, kind: int, size: int) -> None:
        """Charge for a key, and for its value unless that is a packed collection."""
        if kind != STRING and self.exempts_layout:
            self.budget.copy_packed(size)
            size = 0
        self.visit_value(size)

    def visit(self, size: int = 0) -> None:
        """Charge for one element of `size` bytes, or raise `CommandError` if the budget is exhausted."""
        self.spend(1 + (size >> _STEP_SHIFT))
        if size > UNCOUNTED_ELEMENT_BYTES:
            self.budget.visited(size)

    def look_up(self, count: int) -> None:
        """Charge nothing: the size of the entry already bounds the number of names in it."""

    def _refuse(self) -> NoReturn:
        self.budget.refuse_command()
        fail(
            f"the command would visit more than {self.limits.elements} elements, the limit for one write; "
            "split it into smaller commands"
        )

    def _step(self, steps: int) -> None:
        self.budget.step(steps)

    def walk(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        """Like `elements`, but charge only for the seek and for skipped rows. For callers that do their
        own accounting."""
        self.budget.work(SEEK_STEPS)
        looking = self.bounds.looking(start, end)
        found = self.merged_rows(*self.bounds.within(start, end), backwards)
        return found if looking is None else self._recording_bound(looking, start, found, backwards)

    def _recording_bound(
        self, looking: int, area: bytes, found: Iterator[tuple[bytes, bytes]], backwards: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the rows `found` in a scan of a whole `area`, and cache the first as its bound."""
        for row in found:
            self.on_rollback(self.bounds.found(looking, area, row[0], backwards=backwards))
            yield row
            break
        yield from found

    def merged_rows(self, start: bytes, end: bytes, backwards: bool) -> Iterator[tuple[bytes, bytes]]:
        """Like `walk`, for a caller that has charged for the seek. It does not use the cached bounds."""
        if start >= end or start.startswith(self.cleared):
            stored: Iterator[tuple[bytes, bytes]] = iter(())
        elif backwards:
            stored = self._rows.scan(start, end, backwards=True)
        else:
            stored = self._read_ahead.scan(self._rows, start, end)
        prefix = start[:PREFIX_BYTES]
        if not self._pending_keys.has(prefix):
            return stored
        return self._merged(
            stored, self._pending_keys.between(self.rows, prefix, start, end, backwards=backwards), backwards
        )

    def _merged(
        self, stored: Iterator[tuple[bytes, bytes]], put: Iterator[bytes], backwards: bool
    ) -> Iterator[tuple[bytes, bytes]]:
        next_put = next(put, None)
        passed = 0
        for name, value in stored:
            while next_put is not None and (next_put > name if backwards else next_put < name):
                new = self.rows.get(next_put)
                if new is not None:
                    yield next_put, new
                next_put = next(put, None)
            if next_put == name:
                next_put = next(put, None)
            now = self.rows.get(name, value)
            if now is not None:
                yield name, now
                continue
            passed += 1
            if passed % SKIPPED_ROWS_PER_STEP == 0:
                self.budget.overhead(1)
        while next_put is not None:
            new = self.rows.get(next_put)
            if new is not None:
                yield next_put, new
            next_put = next(put, None)

    def _displace(self, name: bytes, stays: bytes | None = None) -> bytes | None:
        """Prepare to overwrite the value row `name`: if it holds a collection other than `stays`, delete
        its elements. Return its row."""
        if self.rules.chunks_long_strings:  # from then on, reading the string that is overwritten is not charged
            row = self._uncharged_row(name)
            if row is None or row[0] == STRING:
                return row
            if row[0] == CHUNKED_STRING:
                self._displace_chunked(chunked_string.decode(self.space.key_of(name), row), stays)
                return row
        row = self.long_row(name)
        if row is None or row[0] == STRING:
            return row
        value = decode_value(row)
        collection = decode_collection(self.space.key_of(name), value)
        if stays is None or not stays.startswith(collection.number):
            self.drop_elements(collection)
            if value.type == HASH and collection.first:
                self.drop_elements(collection.expiries)
                self.note_first_due(collection, 0)
            self._count(-1, self.space)
            if value.type == STREAM:
                self.pushed[collection.key] = None
        return row

    def _displace_chunked(self, string: Collection, stays: bytes | None) -> None:
        if stays is None or not stays.startswith(string.number):
            chunked_string.replace(self, string, b"")
            self._count(-1, self.space)

    def _count(self, difference: int, space: Space) -> None:
        """Adjust the number of collections in `space` by `difference`."""
        before = self.collections

        def undo() -> None:
            self.collections = before

        self._undo.append(undo)
        self.collections += difference
        self.put_row(COLLECTIONS_ROW, self.collections.to_bytes(8) if self.collections else None)
        if space.number:
            count = self._number(space.collections_row) + difference
            self.put_row(space.collections_row, count.to_bytes(8) if count else None)

    # Ordered rows and slices

    @cached_property
    def _pending_names(self) -> PendingNames:
        return PendingNames()

    def ordered_rows(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Iterate over the `ORDERED` rows, including this batch's changes."""
        return self._pending_names.scan(self._rows, self.rows, start, end)

    def put_ordered(self, name: bytes, value: bytes | None) -> None:
        """Like `put_row`, for a row that `ordered_rows` must find."""
        if value is not None:
            self._pending_names.add(name)
        self.put_row(name, value)

    @property
    def slice_steps(self) -> int:
        """The steps taken in the current slice."""
        return self.budget.total_steps + ROW_STEPS * (self._mark + self._changed_again) - self._slice_start

    @property
    def load(self) -> int:
        """The entry's cost so far, in steps. A machine rule: it decides which commands are deferred
        (`kv.apply.deferral`)."""
        return self.budget.load + LOAD_PER_ROW * len(self.rows)

    @property
    def next_slice_check(self) -> int:
        """The number of changed rows at which to call `slice_is_over` again, unless the budget is charged before."""
        return len(self.rows) + self._steps_per_slice // (ROW_STEPS * _CHECKS_PER_SLICE)

    def slice_is_over(self) -> bool:
        """Call between commands. Return whether the slice has used up its steps, and if so start the next one."""
        self.mark()
        steps = self.slice_steps
        if steps < self._steps_per_slice:
            return False
        self._slice_start += steps
        return True

    @property
    def ranges(self) -> tuple[tuple[bytes, bytes], ...]:
        """The row ranges to delete before `rows` is written."""
        return (*self._cleared_ranges, *self._dropped)
