"""Where checkpoints are, and what their operations do.

A checkpoint is a copy of directory entries at ``checkpoints/PATH/NAME/tree``, with PATH and NAME percent-encoded. No
path leads there, so it is immutable. It belongs to its path, and stays when that is renamed or removed.
"""

import errno
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from raftkv.errors import InvalidSettings
from raftkv.fs import operations
from raftkv.fs.draft import Draft
from raftkv.fs.paths import encode_name, lineage, name_of, parent_of, path_error

MAX_NAME_BYTES: Final = 255
_ROOT: Final = "checkpoints"
_TREE: Final = "/tree"


class Checkpoint(NamedTuple):
    """The time, path and name of a checkpoint."""

    created_ns: int
    path: str
    name: str


def check_name(name: str) -> str:
    """Return `name`. Raise `InvalidSettings` unless it can name a checkpoint."""
    if not isinstance(name, str) or not 0 < len(encode_name(name)) <= MAX_NAME_BYTES:
        raise InvalidSettings(f"a checkpoint's name must be a string of 1 to {MAX_NAME_BYTES} bytes, not {name!r:.80}")
    return name


def _group(location: str) -> str:
    return f"{_ROOT}/{quote(encode_name(location or '/'), safe='')}"


def _place(location: str, name: str) -> str:
    return f"{_group(location)}/{quote(encode_name(check_name(name)), safe='')}"


def create(draft: Draft, location: str, name: str) -> None:
    """Record the tree at `location`."""
    draft.load([location, place := _place(location, name)])
    draft.require(location)
    if draft.get(place) is not None:
        raise path_error(errno.EEXIST, location, f"Checkpoint {name!r} exists")
    operations.replace_tree(draft, location, place + _TREE)


def restore(draft: Draft, location: str, name: str) -> None:
    """Replace whatever is at `location` with its state in the nearest checkpoint `name`."""
    if draft.get(place := resolve(draft, location, name)) is None:
        raise path_error(errno.ENOENT, location, f"Checkpoint {name!r} does not have this path")
    operations.replace_tree(draft, place, location)


def delete(draft: Draft, location: str, name: str) -> None:
    """Remove a checkpoint."""
    if draft.get(place := _place(location, name)) is None:
        raise path_error(errno.ENOENT, location, f"No checkpoint {name!r}")
    operations.remove(draft, [place], recursive=True)
    if not draft.children(_group(location)):
        draft.set(_group(location), None)


def listed(draft: Draft, location: str | None) -> list[Checkpoint]:
    """Return the checkpoints of `location`, or of all paths, oldest first."""
    groups = [*draft.children(_ROOT)] if location is None else [_group(location)]
    draft.load((), listing=groups)
    return sorted(
        Checkpoint(entry.modified_ns, *(unquote(name_of(one), errors="surrogatepass") for one in (parent_of(at), at)))
        for group in groups
        for at, entry in draft.children(group).items()
    )


def resolve(draft: Draft, location: str, name: str) -> str:
    """Return where `location` is in the checkpoint `name` of itself or of the nearest directory above that has one."""
    places = {above: _place(above, name) for above in lineage(location)}
    draft.load(places.values(), with_parents=False)
    for above, place in places.items():
        if draft.get(place) is not None:
            return place + _TREE + location[len(above) :]
    raise path_error(errno.ENOENT, location, f"No checkpoint {name!r} covers this path")
