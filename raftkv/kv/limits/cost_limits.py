"""Limits on what one command may cost beyond its own size, and the total cost of the entry that holds it.

Time is counted in *steps* of about a microsecond. Memory is counted in bytes of long values that wait to be written or
returned. Every command has the same limits whatever else its entry holds; a transaction is one command. One that
exceeds a limit fails without effect.

The entry's total never refuses a command. It decides when the remaining commands move to a later entry (`kv.apply.deferral`).

All numbers here are machine rules, because they decide what a command does. Version 1 entries use
`kv.versions.v1_rules.SharedBudget`.

The limits on bytes concern writes that rewrite, copy or return stored data. That includes changes of expiry.

*Steps:*

- Visiting an element costs one step, plus one for each whole 512 bytes of it. A moved list element costs four times as
  much.
- Each member stored by `SINTERSTORE`, `SUNIONSTORE` or `SDIFFSTORE` counts once more. A sorted set member that is found
  and then stored or removed costs further steps, but no visit.
- `COPY` visits all rows of a collection, which is two per sorted set member. `SORT` visits each element, each key that
  a pattern names, and each stored item.
- For `DBSIZE`, `KEYS`, `SCAN` and `RANDOMKEY`, each value row that they pass is a visit, plus one for each 4 KiB.
- These also cost one step: each whole 4 KiB read of a value above 16 KiB, each whole 4 KiB written that did not come
  with the command, and each 512 bytes that `BITOP` combines. A hash field looked up by name and a watched key count as
  values read. An overwritten string does not.
- Reading or editing part of a long string is charged for the chunks that it touches. The edits of one key hold at most
  its length. `BITPOS` is charged for each 16 KiB that it searches.

*Work:*

- Long row keys, seeks, patterns, `LCS`, bit counting, long decimals, stream entries with many fields, `RESTORE`,
  `FLUSHALL` and writing a HyperLogLog count as work.
- Each call of a script costs 3 steps, and skipping 8 rows that the entry has deleted costs one.
- A search in a rank index costs 30 steps, and 30 more if the entry has changed the set.

*Layout work* is searching, decoding, rewriting and converting packed rows, and deleting chunks. The other budgets count
only the elements that a command asks for, and copies.

- Listing or converting a packed hash or set is charged for each element and each 512 bytes. Once a command has searched
  more than 64 KiB of one, each 2 KiB is a step. Its row counts as rewritten inside a transaction or script, and once
  the batch has changed more than 1,024 rows.
- A packed sorted set is searched and rewritten at the same costs. Reading a range or converting the set costs the
  members concerned, and one step for each 512 bytes of the row.
- Drawing random elements costs one step for each 4 elements and each 2 KiB of the row. Deleting a chunk costs one step.
- Once a batch has changed 50,000 rows, a transaction or script leaves a collection packed beyond its limits, a hash or
  set with the mark `l`. It still converts one that then doubles its count, grows by 64 bytes per element, or exceeds 64
  KiB.
"""

import enum
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, NoReturn

from raftkv.kv.replies import Failure, Reply, fail

LONG_BYTES: Final = 16 << 10
"""A value larger than this is *long*."""

_SHORT_BYTES: Final = 1 << 10
"""Rewriting a value up to this size is not counted: the largest transaction holds some tens of MiB of them."""

_STEP_SHIFT: Final = 12
"""Reading or writing 2**12 bytes of a long value is one step."""

MAX_STEPS: Final = 1_400_000
"""Steps that a command may spend on visiting elements and on long values: about 3 seconds."""

MAX_WORK: Final = 3_000_000
"""Steps that a command may spend on other computation, such as long names, patterns and decoding: about 3 seconds."""

MAX_LAYOUT_STEPS: Final = 50_000_000
"""Steps that a command may spend on searching, decoding, rewriting and converting packed collections. A client cannot
foresee those, so this only stops a command that would block all writes for about a minute."""

MAX_HELD_BYTES: Final = 256 << 20
"""Bytes of existing values that a command may rewrite, counting the last value of each key."""

MAX_ANSWERED_BYTES: Final = 64 << 20
"""Bytes of long values that a command may return."""

MAX_VISITED_BYTES: Final = 256 << 20
"""Bytes of elements that a command may visit, and so hold in memory. The steps of version 1 run out earlier."""

UNCOUNTED_ELEMENT_BYTES: Final = 64
"""Elements up to this size do not count towards `MAX_VISITED_BYTES`. The limit on steps bounds their memory."""

_LATE_STEPS: Final = 16 << 10
"""A value's length is unknown until it is read, so a command without steps left may still read this much: 64 MiB."""

_MEMORY_SHIFT: Final = 8
"""Holding 2**8 bytes adds one step to the entry's load, so that 73 MiB fill an entry."""

SKIPPED_ROWS_PER_STEP: Final = 8
"""Skipping this many rows that the entry has deleted is one step."""


class Limit(enum.Enum):
    """A limit that a command can exceed."""

    STEPS = enum.auto()
    WORK = enum.auto()
    LAYOUT = enum.auto()
    READ = enum.auto()
    WRITTEN = enum.auto()
    ANSWERED = enum.auto()
    VISITED = enum.auto()


class TooSlowForLoop(Exception):
    """A command is too slow for the event loop and must be run again in a worker thread."""


class Budget:
    """Counts the costs of one entry. Costs stay counted when their command fails.

    The methods that count raise `CommandError` when the command exceeds a limit, and `TooSlowForLoop` when the entry
    exceeds the limit set by `limit_inline`.
    """

    steps = 0
    """Steps of the current command that count towards `MAX_STEPS`."""
    worked = 0
    """Steps of the current command that count towards `MAX_WORK`."""
    _layout_steps = 0
    """Those that count towards `MAX_LAYOUT_STEPS`. `_earlier_steps` includes them at once."""
    _earlier_steps = 0
    _earlier_bytes = 0
    _earlier_visited_bytes = 0
    _late = 0
    """Steps spent on reading after none were left."""
    _held_bytes = 0
    _answered_bytes = 0
    _visited_bytes = 0
    _inline_steps: int | None = None
    _refused = False
    _has_limits = True

    def __init__(self) -> None:
        self._max_steps, self._max_held_bytes, self._max_answered_bytes = self.limits()
        self._held: dict[bytes, int] = {}
        self._long: set[bytes] = set()

    def limits(self) -> tuple[int, int, int]:
        """Return the limits on steps, on bytes rewritten and on bytes returned."""
        return MAX_STEPS, MAX_HELD_BYTES, MAX_ANSWERED_BYTES

    @property
    def total_steps(self) -> int:
        """All steps of the entry so far."""
        return self._earlier_steps + self.steps + self.worked

    @property
    def load(self) -> int:
        """The entry's time and memory so far as one number, in steps."""
        return self.total_steps + (self._earlier_bytes + self._held_bytes + self._answered_bytes >> _MEMORY_SHIFT)

    @property
    def handled_bytes(self) -> int:
        """The bytes that the entry has visited, rewritten or returned."""
        current = self._held_bytes + self._answered_bytes + self._visited_bytes
        return self._earlier_bytes + self._earlier_visited_bytes + current

    @property
    def is_exhausted(self) -> bool:
        """Whether the command has no steps left, so that `check_read` may refuse."""
        return self.steps > self._max_steps

    def begin_command(self) -> bool:
        """Give the next command the full limits. Return False if the previous one certainly cost nothing."""
        if self.steps or self.worked or self._held_bytes or self._answered_bytes or self._layout_steps or self._refused:
            self._earlier_steps += self.steps + self.worked
            self._earlier_bytes += self._held_bytes + self._answered_bytes
            self._earlier_visited_bytes += self._visited_bytes
            self.steps = self.worked = self._late = self._held_bytes = self._answered_bytes = self._visited_bytes = 0
            self._layout_steps, self._refused = 0, False
            self._held.clear()
            self._long.clear()
            return True
        return False

    def has_refused(self, reply: Reply) -> bool:
        """Return whether `reply`, the result of the latest part of the current command, is a refusal by this budget."""
        return self._refused and isinstance(reply, Failure)

    def refuse_command(self) -> None:
        """Make the next error count as a refusal, for a limit that is enforced elsewhere."""
        self._refused = True

    def limit_inline(self, steps: int) -> None:
        """From now on, raise `TooSlowForLoop` once the entry has taken more than `steps`."""
        self._inline_steps = steps

    def lift_inline_limit(self) -> None:
        """Undo `limit_inline`."""
        self._inline_steps = None

    def read_locally(self, size: int) -> None:
        """Count `size` bytes that other replicas may not have read. They count only towards the inline limit."""
        if self._inline_steps is not None:
            self._inline_steps -= size >> _STEP_SHIFT
            self._check_inline_limit()

    @contextmanager
    def unlimited(self) -> Iterator[None]:
        """Refuse no steps, work or rewriting meanwhile. For cleanup, which has its own bounds and no client."""
        before = self._max_steps, self._max_held_bytes
        self._max_steps = self._max_held_bytes = 1 << 63
        self._has_limits = False
        yield
        self._max_steps, self._max_held_bytes = before
        self._has_limits = True
        self.begin_command()

    def step(self, steps: int) -> None:
        """Count steps spent on elements. With 0, only check that the command has any left."""
        self.steps += steps
        if self.steps > self._max_steps:
            self._refuse(Limit.STEPS)
        if self._inline_steps is not None:
            self._check_inline_limit()

    def visited(self, size: int) -> None:
        """Count the `size` bytes of an element, after its steps."""
        self._visited_bytes += size
        if self._visited_bytes > MAX_VISITED_BYTES:
            self._refuse(Limit.VISITED)

    def expect(self, steps: int) -> None:
        """Fail early if `steps` more would exceed a limit."""
        if self.steps + steps > self._max_steps:
            self._refuse(Limit.STEPS)
        self._check_inline_limit(steps)

    def work(self, steps: int) -> None:
        """Count computation that does not follow from the number of elements visited."""
        self.worked += steps
        if self.worked > MAX_WORK and self._has_limits:
            self._refuse(Limit.WORK)
        if self._inline_steps is not None:
            self._check_inline_limit()

    def layout(self, steps: int) -> None:
        """Count work that is due to the packed layout, and not to what the command asks for."""
        self._layout_steps += steps
        self._earlier_steps += steps
        if self._layout_steps > MAX_LAYOUT_STEPS and self._has_limits:
            self._refuse(Limit.LAYOUT)
        self._check_inline_limit()

    def copy_packed(self, size: int, *, held: bool = False) -> None:
        """Count reading or rewriting a packed row as `layout`. If the entry newly holds it, count its memory."""
        if size > _SHORT_BYTES:
            self.layout(size >> (_MEMORY_SHIFT if held else _STEP_SHIFT))

    def overhead(self, steps: int) -> None:
        """Count `work` of a kind that version 1 counts as `step`."""
        self.work(steps)

    def write(self, key: bytes, size: int) -> None:
        """Charge for writing `size` bytes to `key` that come from the state and not from the command's arguments."""
        if size > _SHORT_BYTES:
            self._hold(key, size, size)

    def write_part(self, key: bytes, size: int, length: int) -> None:
        """Like `write`, for `size` bytes of a value of `length` bytes. Parts add up to at most the whole value."""
        if size > _SHORT_BYTES:
            self._hold(key, min(self._held.get(key, 0) + size, length), size)

    def rename(self, key: bytes, to: bytes, length: int) -> None:
        """Count what the command has written to `key` as held by `to`, when `length` bytes move without a rewrite."""
        if size := self._held.get(key):
            self._hold(to, min(size, length), 0)

    def _hold(self, key: bytes, size: int, written: int) -> None:
        held_bytes = self._held_bytes + size - self._held.get(key, 0)
        steps = self.steps + (written >> _STEP_SHIFT)
        if held_bytes > self._max_held_bytes or steps > self._max_steps:
            self._refuse(Limit.WRITTEN)
        self._held[key] = size
        self._held_bytes = held_bytes
        self.steps = steps

    def answer(self, size: int) -> None:
        """Charge for returning a value of `size` bytes."""
        if size <= LONG_BYTES:
            return
        answered_bytes = self._answered_bytes + size
        if answered_bytes > self._max_answered_bytes:
            self._refuse(Limit.ANSWERED)
        self._answered_bytes = answered_bytes

    def check_read(self, key: bytes) -> None:
        """Check that the command may read `key`, which may also be a row key.

        A command without steps left may not read a value that is known to be long, and no value at all after
        `_LATE_STEPS`.
        """
        if self.steps > self._max_steps and (key in self._long or self._late > _LATE_STEPS):
            self._refuse(Limit.READ)

    def read(self, key: bytes, size: int) -> None:
        """Charge for having read `size` bytes at `key`. Never refuses: `check_read` does that before the next read."""
        if size > LONG_BYTES:
            self._long.add(key)
            steps = size >> _STEP_SHIFT
            self.steps += steps
            if self.steps > self._max_steps:
                self._late += steps
            else:
                self._check_inline_limit()

    def _check_inline_limit(self, expected: int = 0) -> None:
        if self._inline_steps is not None and self.total_steps + expected > self._inline_steps:
            raise TooSlowForLoop

    def _refuse(self, limit: Limit) -> NoReturn:
        self._refused = True
        steps = f"{self._max_steps} steps (one per element or 4 KiB of a long value)"
        excess = {
            Limit.STEPS: f"take more than {steps}",
            Limit.READ: f"read long values for more than {steps}",
            Limit.WORK: f"compute for more than {MAX_WORK} steps (about a microsecond each)",
            Limit.LAYOUT: f"work on small collections for more than {MAX_LAYOUT_STEPS} steps (about a minute)",
            Limit.WRITTEN: f"rewrite more than {self._max_held_bytes} bytes of long values or take more than {steps}",
            Limit.ANSWERED: f"return more than {self._max_answered_bytes} bytes of long values",
            Limit.VISITED: f"visit more than {MAX_VISITED_BYTES} bytes of elements",
        }[limit]
        fail(
            f"the command would {excess}, the limit for one command or transaction; "
            "it had no effect, split it into smaller ones"
        )
