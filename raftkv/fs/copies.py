"""Works out which file a copy, an upload or a download writes where, before any of it begins.

Paths are laid out as ``cp`` does, with two conventions of fsspec: a source that ends with a slash stands for its
entries, and the matches of a pattern keep their paths below the directory that they have in common. Invariant: a copy
overwrites no other content than ``cp`` would, and none that the same copy reads or has written.
"""

import errno
import glob
from collections.abc import Iterable
from pathlib import Path
from typing import Any

from fsspec.implementations.local import LocalFileSystem
from fsspec.utils import other_paths, stringify_path

from raftkv.fs.local_tree import local_tree
from raftkv.fs.paths import lineage, name_of, path_error

Pairs = list[tuple[str, str]]
_COMPARED_BYTES = 1 << 20


def check_distinct(pairs: Iterable[tuple[str, str]]) -> None:
    """Raise `FileExistsError` if two of the source files have the same target."""
    sources: dict[str, str] = {}
    for source, target in pairs:
        if sources.setdefault(target, source) != source:
            raise path_error(errno.EEXIST, target, f"Both {sources[target]!r} and {source!r} would be written to")


class Copy:
    """A copy from the file system `origin` to `destination`, which may be the same."""

    def __init__(self, origin: Any, destination: Any, recursive: bool, maxdepth: int | None) -> None:
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        self._origin = origin
        self._destination = destination
        self._recursive = recursive
        self._maxdepth = maxdepth
        self._directories: set[str] = set()

    def plan(self, source: Any, target: Any) -> tuple[list[str], list[str]]:
        """Return the sources and their targets, for the arguments of fsspec's ``copy``, ``get`` or ``put``.

        Raises:
            OSError: A source is missing, or the copy would destroy content.
        """
        several = isinstance(source, list | tuple | set)
        if isinstance(target, list | tuple):
            paths = source if several else [path for path, _ in self._pairs(stringify_path(source), "/")]
            stripped = map(self._origin._strip_protocol, paths), map(self._destination._strip_protocol, target)
            pairs = [*zip(*stripped, strict=True)]
        elif several:
            into = self._destination._strip_protocol(target)
            pairs = [pair for one in source for pair in self._into(self._matches(stringify_path(one)), into)]
        else:
            pairs = self._pairs(stringify_path(source), stringify_path(target))
        files = [pair for pair in pairs if pair[0] not in self._directories]
        check_distinct(files)
        if self._origin is self._destination:
            unread = {source for source, _ in files}
            for source, target in files:
                unread.discard(source)
                if target in unread:
                    raise path_error(errno.EINVAL, target, "The copy would overwrite its own source")
        return [source for source, _ in pairs], [target for _, target in pairs]

    def _is_pattern(self, source: str) -> bool:
        return glob.has_magic(self._origin._strip_protocol(source)) and not self._origin.exists(source)

    def _matches(self, source: str) -> list[str]:
        if not self._is_pattern(source):
            return [self._origin._strip_protocol(source)]
        if not (matches := self._origin.glob(source, maxdepth=self._maxdepth)):
            raise path_error(errno.ENOENT, self._origin._strip_protocol(source))
        return sorted(matches)

    def _tree(self, top: str, depth: int | None) -> list[str]:
        """Return the paths that copying `top` reads. As in fsspec, a limited depth leaves out the directories."""
        if not self._origin.isdir(top):
            if not self._origin.exists(top):
                raise path_error(errno.ENOENT, top)
            return [top]
        if not self._recursive or depth == 0:
            return []
        if isinstance(self._origin, LocalFileSystem):  # its own `find` skips linked and unreadable directories
            found = {path.as_posix(): path.is_dir() for path in local_tree(Path(top), depth)}
        else:
            listing = self._origin.find(top, maxdepth=depth, withdirs=True, detail=True)
            found = {path: details["type"] == "directory" for path, details in listing.items()}
        self._directories.update(path for path, is_directory in found.items() if is_directory)
        return sorted(path for path, is_directory in found.items() if self._maxdepth is None or not is_directory)

    def _below(self, top: str, target: str) -> Pairs:
        within = self._origin is self._destination and target != top and top.rstrip("/") in lineage(target)
        if within and self._recursive and self._origin.isdir(top):
            raise path_error(errno.EINVAL, target, "A directory cannot be copied into itself")
        return [(path, _join(target, path[len(top) :])) for path in self._tree(top, self._maxdepth)]

    def _into(self, tops: list[str], directory: str) -> Pairs:
        return [pair for top in tops for pair in self._below(top, _join(directory, name_of(top)))]

    def _pairs(self, source: str, target: str) -> Pairs:
        into = target.endswith("/") or self._destination.isdir(target)
        tops, target = self._matches(source), self._destination._strip_protocol(target)
        if self._is_pattern(source):
            return self._of_pattern(tops, target, into)
        if into and not (source.endswith(("/", "/.")) and self._origin.isdir(tops[0])):
            return self._into(tops, target)
        return self._below(tops[0], target)

    def _of_pattern(self, tops: list[str], target: str, into: bool) -> Pairs:
        depth = None if self._maxdepth is None else self._maxdepth - 1
        trees = {top: self._tree(top, depth) for top in tops}
        paths = sorted({path for tree in trees.values() for path in tree})
        if not paths:
            return []
        targets = other_paths(paths, target, exists=len(paths) == 1)
        as_in_cp = {
            (path, _join(target, path[len(top) - len(name_of(top)) :] if into or len(tops) > 1 else path[len(top) :]))
            for top, tree in trees.items()
            for path in tree
        }
        pairs = [(path, one or "/") for path, one in zip(paths, targets, strict=True)]
        for path, one in pairs:
            if (path, one) not in as_in_cp and path not in self._directories and self._would_destroy(path, one):
                reason = f"The pattern puts {path!r} on a file that cp would keep; name both, or remove it first"
                raise path_error(errno.EEXIST, one, reason)
        return pairs

    def _would_destroy(self, source: str, target: str) -> bool:
        if not self._destination.isfile(target):
            return False
        with self._origin.open(source, "rb") as new, self._destination.open(target, "rb") as old:
            while (block := new.read(_COMPARED_BYTES)) == old.read(_COMPARED_BYTES):
                if not block:
                    return False
        return True


def _join(directory: str, rest: str) -> str:
    return f"{directory.rstrip('/')}/{rest.lstrip('/')}" if rest else directory
