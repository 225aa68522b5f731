"""The libraries of functions that FUNCTION LOAD has stored. They are part of the replicated state.

::

    oYl name                  ->  Library
    oYc sha                   ->  its source
    oYu lower-case name       ->  Target, for each function
    oYt                       ->  Totals; it exists from the first load on

The limits are machine rules. They keep the reply of FUNCTION DUMP small enough for FUNCTION RESTORE.
"""

import hashlib
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from raftkv.kv.arguments import printable
from raftkv.kv.coordination.rows import Table, prefix_end
from raftkv.kv.replies import fail
from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

MAX_TOTAL_BYTES: Final = 16 << 20
"""The sources of all libraries, with the names and descriptions of their functions."""
MAX_FUNCTIONS: Final = 10_000
MAX_NAME_BYTES: Final = 256

FLAGS: Final = ("no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys")
"""The bits of `Function.flags`, from the lowest. As for scripts, only the first has an effect."""


class Function(Struct, frozen=True, array_like=True):
    """What a library has registered with `redis.register_function`."""

    name: bytes
    description: bytes | None = None
    flags: int = 0


class Library(Struct, frozen=True, array_like=True):
    """A stored library. `sha` identifies its source, and `size` counts towards `MAX_TOTAL_BYTES`."""

    name: bytes
    sha: bytes
    size: int
    functions: list[Function]


class Target(Struct, frozen=True, array_like=True):
    """All that a call needs: the function's name as it was registered, and its library's `sha`."""

    name: bytes
    sha: bytes
    read_only: bool


class Totals(Struct, frozen=True, array_like=True):
    """The sums over all libraries."""

    libraries: int = 0
    functions: int = 0
    size: int = 0


LIBRARIES: Final = Table(ORDERED + b"Yl", Library)
TOTALS: Final = Table(ORDERED + b"Yt", Totals)
_TARGETS: Final = Table(ORDERED + b"Yu", Target)
_SOURCES: Final = ORDERED + b"Yc"


def sha_of(source: bytes) -> bytes:
    """Return the hash that identifies a library's source, in hexadecimal. The source includes the library's name."""
    return hashlib.sha256(source).hexdigest()[:40].encode()


def size_of(source: bytes, functions: list[Function]) -> int:
    """Return what a library counts towards `MAX_TOTAL_BYTES`."""
    return len(source) + sum(len(function.name) + len(function.description or b"") for function in functions)


def check_limits(functions: int, size: int) -> None:
    """Raise `CommandError` if all libraries together cannot have that many functions and bytes."""
    if functions > MAX_FUNCTIONS:
        fail(f"the libraries would have {functions} functions; the limit is {MAX_FUNCTIONS}")
    if size > MAX_TOTAL_BYTES:
        fail(f"the libraries would have {size} bytes; the limit is {MAX_TOTAL_BYTES}")


def find_function(keys: Keyspace, name: bytes) -> Target | None:
    """Look up a function. As in Redis, case matters in the names of libraries, but not in those of functions."""
    return _TARGETS.get(keys, name.lower())


def source_of(keys: Keyspace, sha: bytes) -> bytes:
    """Return the source of a stored library."""
    return keys.row(_SOURCES + sha) or b""


def stored(keys: Keyspace) -> Iterator[Library]:
    """Iterate over the libraries in the order of their names."""
    for _, row in keys.ordered_rows(LIBRARIES.prefix, prefix_end(LIBRARIES.prefix)):
        library = LIBRARIES.decode(row)
        keys.visit(len(row))
        keys.spend(len(library.functions))
        yield library


def add(changes: Changes, name: bytes, source: bytes, functions: list[Function]) -> None:
    """Store a library.

    Raises:
        CommandError: its name or that of a function is taken, or a limit is exceeded.
    """
    if any(len(each) > MAX_NAME_BYTES for each in (name, *(function.name for function in functions))):
        fail(f"the name of a library or function has at most {MAX_NAME_BYTES} bytes")
    if LIBRARIES.get(changes, name) is not None:
        fail(f"Library '{printable(name)}' already exists")
    library = Library(name, sha_of(source), size_of(source, functions), functions)
    totals = _count(changes, library, 1)
    check_limits(totals.functions, totals.size)
    for function in functions:
        if find_function(changes, function.name) is not None:
            fail(f"Function {printable(function.name)} already exists")
        _TARGETS.put(changes, function.name.lower(), Target(function.name, library.sha, bool(function.flags & 1)))
    LIBRARIES.put(changes, name, library)
    changes.put_row(_SOURCES + library.sha, source)


def delete(changes: Changes, library: Library) -> None:
    """Delete a stored library and its functions."""
    _count(changes, library, -1)
    for function in library.functions:
        _TARGETS.put(changes, function.name.lower(), None)
    LIBRARIES.put(changes, library.name, None)
    changes.put_row(_SOURCES + library.sha, None)


def flush(changes: Changes) -> None:
    """Delete all libraries."""
    for library in list(stored(changes)):
        delete(changes, library)


def _count(changes: Changes, library: Library, sign: int) -> Totals:
    """Charge for the rows of `library`, and add it to the totals or subtract it. Return the new totals."""
    changes.work(ROW_STEPS * len(library.functions))
    old = TOTALS.get(changes) or Totals()
    new = Totals(old.libraries + sign, old.functions + sign * len(library.functions), old.size + sign * library.size)
    TOTALS.put(changes, b"", new)
    return new
