"""The units of overload control and its fixed limits. The adjustable limits are in `RouterSettings`.

A request is measured in bytes, in two ways:

- its *memory* is its size plus `ARGUMENT_BYTES` for each argument;
- the *cost* of a write, which stands for the cluster's time, is its size plus `COMMAND_COST`.
"""

from __future__ import annotations

from typing import Final

ARGUMENT_BYTES: Final = 48
"""The memory that an argument takes beyond its own bytes."""

COMMAND_COST: Final = 512
"""The fixed cost of a write: replicating this many bytes takes the cluster as long as handling one command."""

CONNECTION_BYTES: Final = 1 << 20
"""The memory of one connection's requests in flight at which the server stops reading from it."""

REWRITTEN_BYTES: Final = 16 << 20
"""The bytes of long strings that one connection's writes in flight may rewrite: tens of milliseconds of work."""

SATURATED_COMMANDS: Final = 8192
"""The unanswered writes at which the write path is saturated: a few hundred milliseconds of work, which is enough to
fill several session batches."""

SATURATED_BYTES: Final = 32 << 20
"""The same limit for their size."""

READ_BYTES_PER_CLIENT: Final = 1 << 20
"""The bytes read from the state for one client in a loop iteration: a few milliseconds. A long value counts in full,
however little of it the command returns."""

READ_BYTES_PER_ITERATION: Final = 4 << 20
"""The bytes read from the state for all clients in a loop iteration."""

BACKGROUND_READS: Final = 32
"""The clients' long reads that are started at a time. Each pins a view of the state, so the others wait."""

SLOW_COMMANDS_PER_ITERATION: Final = 10
"""The slow local commands executed in a loop iteration. The slowest, COMMAND DOCS, takes about 1 ms."""
