"""What each operation does to the tree, as functions of a `Draft` and of locations.

Each keeps the tree well-formed: the parent of an entry is a directory. Each raises its errors before it changes
anything, so a transaction can go on after one.
"""

import errno
import time
from contextlib import nullcontext
from typing import Literal

from msgspec import structs

from raftkv.fs.content import Upload, joined_checksum
from raftkv.fs.copies import check_distinct
from raftkv.fs.draft import Draft
from raftkv.fs.layout import CHUNK_BYTES, Entry, new_directory
from raftkv.fs.paths import check_length, is_root, lineage, name_of, parent_of, path_error

Mode = Literal["wb", "xb", "ab"]


def missing_parents(draft: Draft, location: str) -> list[str]:
    """Return the directories above `location` that do not exist. Raise `NotADirectoryError` if one is a file."""
    draft.load([location])
    missing = []
    for above in lineage(parent_of(location)):
        entry = draft.get(above)
        if entry is None:
            missing.append(above)
        elif not entry.is_directory:
            raise path_error(errno.ENOTDIR, above)
    return missing


def make_parents(draft: Draft, location: str) -> None:
    """Create the missing directories above `location`."""
    for above in missing_parents(draft, location):
        draft.set(above, new_directory())


def make_directory(draft: Draft, location: str, *, parents: bool = True, exist_ok: bool = True) -> None:
    """Create a directory."""
    if missing_parents(draft, location) and not parents:
        raise path_error(errno.ENOENT, parent_of(location))
    entry = draft.get(location)
    if entry is None:
        make_parents(draft, location)
        draft.set(location, new_directory())
    elif not (exist_ok and entry.is_directory):
        raise path_error(errno.EEXIST, location)


def check_writable(draft: Draft, location: str, mode: Mode) -> Entry | None:
    """Return the file at `location`, or None. Raise `OSError` unless it can be written in `mode`."""
    missing_parents(draft, location)
    entry = draft.get(location)
    if entry is not None and mode == "xb":
        raise path_error(errno.EEXIST, location)
    if entry is not None and entry.is_directory:
        raise path_error(errno.EISDIR, location)
    return entry


def write_file(draft: Draft, location: str, upload: Upload, mode: Mode) -> None:
    """Make `upload` the content of a file, or append it to the content that the file has at the commit."""
    old = check_writable(draft, location, mode)
    if old is None or mode != "ab":
        old = Entry(is_directory=False, modified_ns=0)
    extents, data = list(old.extents), upload.inline
    if data is None:
        extents.append(draft.add_upload(upload.extent))
    elif data:
        if extents and extents[-1].size + len(data) <= CHUNK_BYTES:  # keep small appends from fragmenting the file
            data = draft.content(location, old).read(old.size - extents.pop().size, old.size) + data
        extents.append(draft.add_inline(data))
    checksum = joined_checksum(old.checksum, upload.checksum, upload.size)
    make_parents(draft, location)
    draft.set(location, Entry(False, time.time_ns(), checksum, tuple(extents)))


def touch(draft: Draft, location: str) -> None:
    """Set the time of a file or directory to now, or create an empty file."""
    make_parents(draft, location)
    if not is_root(location):
        old = draft.get(location) or Entry(is_directory=False, modified_ns=0)
        draft.set(location, Entry(old.is_directory, time.time_ns(), old.checksum, old.extents))


def copy_entry(draft: Draft, source: str, target: str) -> None:
    """Copy a file without copying its content, or a directory without its entries."""
    draft.load([source, target])
    entry = draft.require(source)
    if entry.is_directory:
        make_directory(draft, target)
    else:
        check_writable(draft, target, "wb")
        make_parents(draft, target)
        now_ns = time.time_ns()
        draft.set(target, Entry(False, now_ns, entry.checksum, entry.extents, placed_ns=now_ns))
        draft.copied_to.add(target)


def remove(draft: Draft, locations: list[str], *, recursive: bool, depth: int | None = None) -> None:
    """Remove files, and if `recursive`, directories down to `depth`. The root and non-empty ones stay."""
    draft.load(locations)
    for location in locations:
        if draft.require(location).is_directory and not recursive:
            raise path_error(errno.EISDIR, location, "Is a directory; remove it recursively")
    for top in locations:
        for location, entry in reversed(draft.tree(top, depth).items()):
            if not is_root(location) and (depth is None or not entry.is_directory or not draft.children(location)):
                draft.set(location, None)
                draft.displaced.add(location)


def remove_directory(draft: Draft, location: str) -> None:
    """Remove an empty directory."""
    if not draft.require(location).is_directory:
        raise path_error(errno.ENOTDIR, location)
    if draft.children(location):
        raise path_error(errno.ENOTEMPTY, location)
    if is_root(location):
        raise path_error(errno.EBUSY, location, "The root cannot be removed")
    draft.set(location, None)


def replace_tree(draft: Draft, source: str, target: str) -> None:
    """Make `target` a copy of the tree at `source`, which shares its content."""
    draft.load([source, target])
    copies = {target + location[len(source) :]: entry for location, entry in draft.tree(source).items()}
    if target.startswith("/"):
        for location in copies:
            check_length(location)
    make_parents(draft, target)
    old = draft.tree(target)
    draft.load((), listing=[location for location, entry in copies.items() if entry.is_directory])
    for location, entry in (dict.fromkeys(old) | copies).items():
        if not is_root(location):
            draft.set(location, entry)
            if entry is None or not entry.is_directory:
                draft.displaced.add(location)


def move(draft: Draft, source: str, target: str) -> None:
    """Rename a file or directory, as POSIX does, but create the parents of `target`."""
    draft.load([source, target])
    entry, old = draft.require(source), draft.get(target)
    if source == target:
        return
    if entry.is_directory and target.startswith(source + "/"):
        raise path_error(errno.EINVAL, target, "A directory cannot be moved into itself")
    if old is not None and old.is_directory != entry.is_directory:
        raise path_error(errno.EISDIR if old.is_directory else errno.ENOTDIR, target)
    if old is not None and old.is_directory and draft.children(target):
        raise path_error(errno.ENOTEMPTY, target)
    replace_tree(draft, source, target)
    now_ns = time.time_ns()
    for location, moved in reversed(draft.tree(source).items()):
        if not moved.is_directory:
            draft.set(target + location[len(source) :], structs.replace(moved, placed_ns=now_ns))
        draft.set(location, None)
        draft.moved_away[location] = moved


def move_all(draft: Draft, pairs: list[tuple[str, str]], into: bool | None) -> None:
    """Move each source to its target, or `into` it. None means into a target that is a directory."""
    draft.load(location for pair in pairs for location in pair)
    moves: dict[str, str] = {}
    for source, target in pairs:
        if moves.keys().isdisjoint(lineage(source)):  # a pattern may match both a directory and its entries
            entry = draft.get(target)
            inside = (entry is not None and entry.is_directory) if into is None else into
            moves[source] = f"{target}/{name_of(source)}" if inside and source != target else target
    check_distinct(moves.items())
    waiting = set(moves)
    for source, target in moves.items():
        waiting.remove(source)
        if target in waiting:
            raise path_error(errno.EINVAL, target, "The move would overwrite one of its own sources")
    with draft.atomic() if len(moves) > 1 else nullcontext():
        for source, target in moves.items():
            move(draft, source, target)
