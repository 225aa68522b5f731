"""Condenses the reasons for skipped tests into one line that says what to install, and lists those that CI accepts."""

import os
import re

PACKAGES = {
    r"redis-server": "redis-server",
    r"redis-cli|redis-benchmark": "redis-tools",
    r"\betcd(ctl|-server| is not| not found)": "etcd-server etcd-client",
    r"zookeeper": "zookeeper",
    r"haproxy": "haproxy",
    r"promtool": "prometheus",
    r"Chromium": "chromium",
    r"systemd is not": "systemd",
}
"""The Debian packages for a pattern in a reason."""
OTHER_STEPS = {
    r"NODE_PATH": "make node-packages",
    r"RUEIDIS_DIR": "install Go, and set RUEIDIS_DIR to a clone of redis/rueidis",
    r"OLD_REDIS_PY_DIR": "set OLD_REDIS_PY_DIR (see tests/README.md)",
    r"Helm": "install Helm",
    r"uWSGI": "pip install uwsgi",
    r"PyInstaller": "pip install pyinstaller",
    r"'arq'": "pip install --no-deps arq",
    r"envoy": "install Envoy",
    r"NEWER_REDIS_SERVERS": "set NEWER_REDIS_SERVERS (see tests/README.md)",
    r"CLIENT_PYTHON": "set CLIENT_PYTHON (see tests/README.md)",
    r"RAFTKV_VECTORS": "set RAFTKV_VECTORS (see tests/README.md)",
}
ACCEPTED = (
    # Programs that `.ci/run` does not install.
    "Chromium", "envoy", "etcd's benchmark", "etcdctl", "haproxy", "localedef", "OpenSSH",
    "needs PostgreSQL", "PyInstaller", "systemd is not", "uWSGI", "zookeeper",
    # What depends on the machine, its Python or the user.
    "needs root", "permission to create namespaces", "no IPv6", "inode generations", "file that cannot be read",
    "does not count what a process reads", "this Python ", "other builds sample strings",
    # The optional parts of zarr's suite that its own FsspecStore lacks.
    "store does not implement Supports",
)  # fmt: skip
OPTIONAL_VARIABLES = ("CLIENT_PYTHON", "NEWER_REDIS_SERVERS", "RAFTKV_VECTORS", "RUEIDIS_DIR")
_UNSET = [name for name in OPTIONAL_VARIABLES if not os.environ.get(name)]


def refuse_unlisted(report):
    """With `STRICT_SKIPS`, turn the report of a skip into a failure unless its reason is listed. Return the report."""
    if os.environ.get("STRICT_SKIPS") and report.skipped and not hasattr(report, "wasxfail"):
        reason = report.longrepr[2]
        if not any(words in reason for words in (*ACCEPTED, *_UNSET)):
            report.outcome = "failed"
            report.longrepr = f"{reason}; install that in .ci/tools.sh, or list the reason in tests/skips.py"
    return report


def summarize(reasons: list[str]) -> str:
    """Return the line, given the reason of each skipped test."""
    text = "\n".join(reasons)
    packages = [package for pattern, package in PACKAGES.items() if re.search(pattern, text)]
    steps = [f"apt-get install {' '.join(packages)}"] if packages else []
    steps += [step for pattern, step in OTHER_STEPS.items() if re.search(pattern, text)]
    count = sum(bool(re.search("|".join(PACKAGES | OTHER_STEPS), reason)) for reason in reasons)
    advice = f" To run {count} of them: {'; '.join(steps)}" if steps else ""
    return f"{len(reasons)} skipped (PYTEST_ARGS=-rs says why).{advice}"
