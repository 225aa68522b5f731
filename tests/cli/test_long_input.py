"""A line that is larger than the memory is refused with a message."""

import subprocess
import sys

import pytest

from tests.objects.conftest import node_at


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
@pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce the limit")
@pytest.mark.parametrize("command", ["import line", "shell", "del -"])
def test_a_line_of_700_mb_is_refused_under_a_memory_cap(command, tmp_path):
    """The file is sparse."""
    with (tmp_path / "line").open("wb") as file:
        file.write(b'{"key":"k","type":"string","value":"' + b"x" * 10_000)
        file.truncate(700_000_000)
    with node_at(None) as node:
        script = f'ulimit -d 300000; "$0" -m raftkv_cli {command} --server "$1" < line'
        words = ["bash", "-c", script, sys.executable, node.url]
        done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 1, done.stderr
    assert "too long" in done.stderr
    assert "Traceback" not in done.stderr
