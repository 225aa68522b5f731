"""Lists a local directory for an upload. Nothing is skipped: what cannot be uploaded raises an error."""

import errno
from collections.abc import Iterator
from pathlib import Path


def local_tree(top: Path, depth: int | None = None, above: frozenset[Path] = frozenset()) -> Iterator[Path]:
    """Yield `top` and the paths down to `depth` below it. Links are followed, because the cluster has none.

    Args:
        above: The directories that contain `top`.

    Raises:
        OSError: A directory is unreadable, links form a loop, or an entry is neither a file nor a directory.
    """
    if above and not (top.is_dir() or top.is_file()):
        top.stat()  # raises the cause, if that is a broken link or a permission
        raise OSError(errno.EINVAL, "Neither a file nor a directory", str(top))
    yield top
    if top.is_dir() and depth != 0:
        if (real := top.resolve()) in above:
            raise OSError(errno.ELOOP, "A link leads back to a directory above it", str(top))
        for child in sorted(top.iterdir()):
            yield from local_tree(child, depth and depth - 1, above | {real})
