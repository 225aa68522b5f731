"""Keeps the files that a failed check has left, such as its nodes' directories and its history."""

import shutil
import stat
import tempfile
from contextlib import contextmanager
from pathlib import Path

LIMIT_BYTES = 500 * 1024 * 1024


@contextmanager
def scratch_directory():
    """Yield a temporary directory. Its path is short enough for Unix sockets, and other users may enter it."""
    with tempfile.TemporaryDirectory(prefix="raftkv-", ignore_cleanup_errors=True) as name:
        Path(name).chmod(0o755)
        yield Path(name)


def keep(scratch, target, limit_bytes=LIMIT_BYTES):
    """Copy the regular files below `scratch` to `target`, smallest first, up to the limit. List those left out."""
    files = []
    for folder, _, names in scratch.walk():
        for path in map(folder.joinpath, names):
            try:
                if stat.S_ISREG((status := path.lstat()).st_mode):
                    files.append((status.st_size, path.relative_to(scratch)))
            except OSError:  # a process that is still ending has deleted it
                continue
    left_out = []
    for size, name in sorted(files):
        limit_bytes -= size
        (target / name).parent.mkdir(parents=True, exist_ok=True)
        if limit_bytes < 0:
            left_out.append(f"{name}: {size} bytes\n")
            continue
        try:
            shutil.copy2(scratch / name, target / name)
        except OSError as error:
            left_out.append(f"{name}: {error.strerror}\n")
    if left_out:
        (target / "left-out.txt").write_text("".join(left_out), encoding="utf-8", errors="replace")
