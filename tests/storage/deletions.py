"""What clean-up jobs do to the directory of a running node."""

import shutil
import tempfile
from pathlib import Path


def delete_logs(directory):
    for path in directory.glob("wal/*.log"):
        path.unlink()


def delete_files(directory):
    """Keep the subdirectories, as `find -type f -delete` does."""
    delete_logs(directory)
    for path in filter(Path.is_file, [*directory.rglob("*")]):
        path.unlink(missing_ok=True)


def empty(directory):
    """Move the files away first, because the node may be creating others among them."""
    trash = Path(tempfile.mkdtemp(dir=directory.parent))
    delete_logs(directory)
    for path in directory.iterdir():
        path.rename(trash / path.name)
    shutil.rmtree(trash, ignore_errors=True)


def remove(directory):
    shutil.rmtree(directory.rename(directory.with_name("deleted")), ignore_errors=True)


DELETIONS = [delete_logs, empty, remove]
