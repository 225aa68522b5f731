"""A line that is larger than the memory is refused with a message."""

import math
import subprocess
import sys

import pytest

from raftkv_cli import memory_limit
from tests.objects.conftest import node_at

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="other systems do not enforce the limit")

LIMIT_BYTES = 300 << 20
PROGRAM = """
import pathlib, runpy
from raftkv_cli import memory_limit
memory_limit.ROOT = pathlib.Path.cwd()
try:
    runpy.run_module("raftkv_cli", run_name="__main__")
finally:
    print(pathlib.Path("/proc/self/status").read_text().partition("VmHWM:")[2].split()[0])
"""
"""Runs the command line with the cgroup files of the working directory, and prints its peak memory in KiB."""


def write_cgroup(root, membership, folder, limits, used=0):
    """Write the kernel's files for a machine with 1 KiB of free swap."""
    (root / "proc/self").mkdir(parents=True)
    (root / "proc/self/cgroup").write_text(membership + "\n")
    (root / "proc/meminfo").write_text("SwapFree:  1 kB\n")
    cgroup = root / "sys/fs/cgroup" / folder
    cgroup.mkdir(parents=True)
    (cgroup / "memory.stat").write_text(f"anon {used}\nfile 500\ntotal_rss {used}\n")
    for name, limit in limits.items():
        (cgroup / f"memory.{name}").write_text(f"{limit}\n")


@pytest.mark.parametrize(
    ("membership", "folder", "limits", "expected"),
    [
        ("0::/", "", {"max": "max"}, math.inf),
        ("0::/", "", {"max": 1100, "swap.max": "max"}, 2024),
        ("0::/a/b", "a", {"max": 1100, "swap.max": 0}, 1000),
        ("4:memory:/host/path", "memory", {"limit_in_bytes": 1100}, 2024),
        ("4:memory:/", "memory", {"limit_in_bytes": 1100, "memsw.limit_in_bytes": 1200}, 1100),
        ("nonsense", "", {}, math.inf),
    ],
)
def test_free_memory_is_the_limit_with_swap_less_the_use(tmp_path, monkeypatch, membership, folder, limits, expected):
    write_cgroup(tmp_path, membership, folder, limits, used=100)
    monkeypatch.setattr(memory_limit, "ROOT", tmp_path)
    assert memory_limit.free_bytes() == expected


def run_limited(directory, limit, command):
    """Run `command` with the file `line` as its input."""
    script = f'"$0" -c "$1" {command} --server "$2" < line'
    if limit == "cgroup":
        write_cgroup(directory, "0::/", "", {"max": LIMIT_BYTES}, used=60 << 20)
    else:
        script = f"ulimit -d {LIMIT_BYTES >> 10}; {script}"
    with node_at(None) as node:
        words = ["bash", "-c", script, sys.executable, PROGRAM, node.url]
        return subprocess.run(words, cwd=directory, capture_output=True, text=True, check=False)


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
@pytest.mark.parametrize("limit", ["ulimit", "cgroup"])
@pytest.mark.parametrize("command", ["import line", "shell", "del -"])
def test_a_line_of_700_mb_is_refused_under_a_memory_cap(command, limit, tmp_path):
    with (tmp_path / "line").open("wb") as file:
        file.write(b'{"key":"k","type":"string","value":"' + b"x" * 10_000)
        file.truncate(700_000_000)  # sparse
    done = run_limited(tmp_path, limit, command)
    assert done.returncode == 1, done.stderr
    assert "too long" in done.stderr
    assert "Traceback" not in done.stderr
    if limit == "cgroup":
        assert int(done.stdout) << 10 < LIMIT_BYTES


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
def test_the_longest_string_is_imported_under_the_same_cap(tmp_path):
    (tmp_path / "line").write_bytes(b'{"key":"k","type":"string","value":"%b"}' % (b"x" * (32 << 20)))
    done = run_limited(tmp_path, "cgroup", "import line")
    assert done.returncode == 0, done.stderr
