"""A rewind that stops half-way and leaves its plan."""

import tempfile
from itertools import count

import pytest

from raftkv.admin.history import rewind
from raftkv.backup.history import changes
from tests.admin.history.commands import run
from tests.admin.history.values import execute, mistake

JOBS = "a b c d e f"


def interrupted(node, directory, *, jobs=JOBS, push="RPUSH", is_sent=True, meanwhile=lambda position: None):
    """Undo the deletion of a list, and stop at the second of its steps of two elements. Return the file."""
    execute(node.client, f"{push} jobs {jobs}")
    position = mistake(node, "DEL jobs")
    send, numbers = rewind.KeyWriter._send, count(1)

    def stop(writer, commands):
        if next(numbers) != 2:
            return send(writer, commands)
        meanwhile(position)
        if is_sent:
            send(writer, commands)
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(tempfile, "tempdir", str(directory))
        patch.setattr(changes, "STEP_ELEMENTS", 2)
        patch.setattr(rewind.KeyWriter, "_send", stop)
        run(node, "rewind", "--undo", position, "--yes", exit_code=3)
    [file] = directory.glob("raftkv-rewind-*")
    return file
