"""`raftkv import redis --follow` as a process, of today's code or of a release."""

import contextlib
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.compat.nodes import wait_until


@contextlib.contextmanager
def importer(source, server, release=None):
    """Yield an importer that has copied every key. It is killed at the end of the block."""
    command = [sys.executable, "-m", "raftkv", "import", "redis", source, "--follow", "--server", server]
    options = release.options() if release else {}
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, **options) as process,
    ):

        def has_copied():
            assert process.poll() is None, Path(log.name).read_text()
            return "in step" in Path(log.name).read_text()

        try:
            wait_until("the copy", has_copied)
            yield process
        finally:
            process.kill()
