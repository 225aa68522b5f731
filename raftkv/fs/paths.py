"""URLs, paths and errors about them.

A *path* is what users write, in normal form: ``/`` or ``/a/b``. A *location* names an entry of the stored tree. The
location of a live file is its path, that of the root is the empty string, and those in checkpoints have no leading
slash.
"""

import errno
from collections.abc import Iterator
from typing import Final

PROTOCOL: Final = "raftfs"
ROOT: Final = ""
MAX_PATH_BYTES: Final = 4096

_REASONS: Final = {
    errno.ENOENT: "No such file or directory",
    errno.EEXIST: "File exists",
    errno.EISDIR: "Is a directory",
    errno.ENOTDIR: "Not a directory",
    errno.ENOTEMPTY: "Directory not empty",
}


def path_error(code: int, location: str, reason: str = "") -> OSError:
    """Return the subclass of `OSError` for the error number `code`."""
    return OSError(code, reason or _REASONS[code], location or "/")


def path_in(text: str) -> str:
    """Return the path of a ``raftfs://`` URL as it is written. A plain path stays as it is."""
    if not text.startswith(f"{PROTOCOL}://"):
        return text
    return "".join(text.removeprefix(f"{PROTOCOL}://").partition("/")[1:])


def split_url(text: str) -> tuple[str, str]:
    """Return the nodes of a ``raftfs://`` URL with any credentials, and its normal path. A plain path has no nodes."""
    nodes = ""
    if text.startswith(f"{PROTOCOL}://"):
        nodes, _, text = text.removeprefix(f"{PROTOCOL}://").partition("/")
    names: list[str] = []
    for name in text.split("/"):
        if name == "..":
            del names[-1:]
        elif name not in ("", "."):
            names.append(name)
    return nodes, "/" + "/".join(names)


def encode_name(text: str) -> bytes:
    """Encode a name or location. Lone surrogates, which stand for undecodable bytes in local names, are kept."""
    return text.encode("utf-8", "surrogatepass")


def decode_name(data: bytes) -> str:
    """Reverse `encode_name`."""
    return data.decode("utf-8", "surrogatepass")


def check_length(path: str) -> None:
    """Raise `OSError` if `path` is too long."""
    if len(encode_name(path)) > MAX_PATH_BYTES:
        raise path_error(errno.ENAMETOOLONG, path[:80] + "…", f"A path may have at most {MAX_PATH_BYTES} bytes")


def is_root(location: str) -> bool:
    """Return whether `location` is the top of the live tree or of the checkpoints. These always exist."""
    return "/" not in location


def parent_of(location: str) -> str:
    """Return the location of the directory that holds `location`."""
    return location.rpartition("/")[0]


def name_of(location: str) -> str:
    """Return the last name in `location`."""
    return location.rpartition("/")[2]


def lineage(location: str) -> Iterator[str]:
    """Yield `location` and the directories above it, up to its root."""
    yield location
    while not is_root(location):
        location = parent_of(location)
        yield location
