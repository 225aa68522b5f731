"""What clean-up jobs do to the directory of a running node."""

import shutil
import tempfile
from pathlib import Path


def delete_logs(directory):
    for path in directory.glob("wal/*.log"):
        path.unlink()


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
