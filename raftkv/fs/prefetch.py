"""Reads the entries and the small files of one `cat` or `get` many at a time.

It only saves round trips. Whatever it cannot read it leaves out, and the caller then meets the error at its own file.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from raftkv.errors import ReplyError
from raftkv.fs.content import Content, read_together
from raftkv.fs.draft import NARROW_KEYS, Draft
from raftkv.fs.layout import CHUNK_BYTES

Contents = list[Content | None]
Read = Callable[[Callable[[Draft], Contents]], Contents]
"""Runs an operation on a consistent tree."""


def _pages(read: Read, paths: Sequence[str]) -> Iterator[Contents]:
    for start in range(0, len(paths), NARROW_KEYS):
        yield read(partial(_look_up, [path.rstrip("/") for path in paths[start : start + NARROW_KEYS]]))


def _look_up(locations: list[str], draft: Draft) -> Contents:
    try:
        draft.load(locations, with_parents=False)
    except OSError, ReplyError:
        return [None] * len(locations)
    return [None if (entry := draft.get(one)) is None else draft.content(one, entry) for one in locations]


def are_directories(read: Read, paths: Sequence[str]) -> Iterator[bool | None]:
    """Yield whether each of the normal `paths` is a directory, or None."""
    for page in _pages(read, paths):
        yield from (None if content is None else content.entry.is_directory for content in page)


def small_files(read: Read, paths: Sequence[str]) -> Iterator[bytes | None]:
    """Yield the content of each of the normal `paths` if that is a file of at most one chunk, or None."""
    for page in _pages(read, paths):
        small = [one for one in page if one and not one.entry.is_directory and one.entry.size <= CHUNK_BYTES]
        found: dict[Content | None, bytes] = {}
        with suppress(OSError, ReplyError):
            found.update(read_together(small))
        yield from map(found.get, page)
