"""The CPUs and the memory that a process may use."""

import os

import pytest

from raftkv.support.resources import physical_bytes, usable_bytes, usable_cpus


def write_cgroups(root, cgroup, files):
    for name, text in {"proc/self/cgroup": cgroup, **{f"sys/fs/cgroup/{k}": v for k, v in files.items()}}.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text + "\n")


@pytest.mark.parametrize(
    ("cgroup", "files", "expected"),
    [
        ("0::/", {"cpu.max": "max 100000"}, 8),
        ("0::/", {"cpu.max": "150000 100000"}, 2),
        ("0::/", {"cpu.max": "6400000 100000"}, 8),
        ("0::/a/b", {"a/cpu.max": "300000 100000", "a/b/cpu.max": "max 100000"}, 3),
        ("3:cpu,cpuacct:/host/path", {"cpu/cpu.cfs_quota_us": "1000", "cpu/cpu.cfs_period_us": "100000"}, 1),
        ("3:cpu:/", {"cpu/cpu.cfs_quota_us": "-1", "cpu/cpu.cfs_period_us": "100000"}, 8),
        ("nonsense", {}, 8),
    ],
)
def test_the_lowest_of_the_affinity_and_the_quotas_counts(tmp_path, monkeypatch, cgroup, files, expected):
    """With cgroup v1 and v2, also above the process's own cgroup."""
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: set(range(8)), raising=False)
    write_cgroups(tmp_path, cgroup, files)
    assert usable_cpus(tmp_path) == expected


@pytest.mark.parametrize(
    ("cgroup", "files", "data_limit", "expected"),
    [
        ("0::/", {"memory.max": "max"}, -1, physical_bytes()),
        ("0::/a/b", {"a/memory.max": "5000", "a/b/memory.max": "max"}, -1, 5000),
        ("4:memory:/host/path", {"memory/memory.limit_in_bytes": "6000"}, 7000, 6000),
        ("4:memory:/ecs/task", {"memory/memory.stat": "rss 1\nhierarchical_memory_limit 4000\ncache 2"}, -1, 4000),
        ("0::/", {"memory.stat": "anon 1\nfile 2"}, -1, physical_bytes()),
        ("0::/", {"memory.max": "8000"}, 7000, 7000),
    ],
)
def test_the_lowest_limit_on_memory_counts(tmp_path, monkeypatch, cgroup, files, data_limit, expected):
    monkeypatch.setattr("resource.getrlimit", lambda kind: (data_limit, -1))
    write_cgroups(tmp_path, cgroup, files)
    assert usable_bytes(tmp_path) == expected
