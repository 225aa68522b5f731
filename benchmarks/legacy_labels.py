"""Translate the labels of release 0.1.0 to the current ones.

Figures are matched across runs by their labels, so old results files are translated when they are read. The command
line accepts the old scenario titles and system names too. Current labels translate to themselves. When you reword a
label, add its old form here.
"""

from __future__ import annotations

import re
from typing import Final

SCENARIOS: Final = {
    "What consensus costs": "Replication cost",
    "A dict in the program": "Embedded dict",
    "Checkpoints": "Log compaction",
    "Beside bad neighbours: 500 requests a second, half SET and half GET": (
        "Noisy neighbours: 500 requests/s, half SET and half GET"
    ),
    "An empty follower": "Empty follower catch-up",
    "Size of the values": "Value size",
    "Cost of a request": "CPU time per request",
    "What the leader's processor time goes to": "Leader CPU profile",
    "Instructions for a request, without sockets and threads": (
        "Instructions per request, excluding sockets and threads"
    ),
    "As etcdctl check perf, which asks etcd for 15,000 a second at most": (
        "Load of etcdctl check perf, which caps etcd at 15,000 writes/s"
    ),
}
OWN_CLUSTER_SCENARIO: Final = "SET and GET, Python client"
"""The scenario of `bench quick --server` in JSON and in file names, whichever client has sent the load."""
SYSTEMS: Final = {"sketch": "baseline", "nothing": "null", "the other": "other version"}
UNITS: Final = {"processors": "cores", "checkpoints": "compactions"}

_NAME_RULES: Final = {
    # Fixed-rate loads
    r"SET, ([\d,]+) a second": r"SET at \1/s",
    r"requests a second$": "requests/s",
    r"times as many": "times capacity",
    r": done( after)?": ": completed",
    r"sent late by": "send lag",
    r": told (\S+) after, at most": r": \1 errors, slowest",
    r": told (\S+) after": r": \1 errors",
    # Embedded dict
    r"one write after the other": "sequential writes",
    # Failover
    r"no write for": "write outage",
    r"with its tries": "including retries",
    r"requests that failed, each time": "failed requests per failover",
    r"writes, mean of all times": "write rate, mean of all failovers",
    # Log compaction
    r"no checkpoint": "no compaction",
    r"a checkpoint a second": "1 compaction/s",
    r"taken by all nodes": "total on all nodes",
    r"slowest fsync of 4 KiB by others": "slowest concurrent 4 KiB fsync",
    r"one checkpoint takes": "flush and checkpoint",
    # Noisy neighbours
    r"^alone:": "no neighbour:",
    r"a follower that is stopped, and has missed": "stopped follower lagging by",
    r"it catches up in": "catch-up time",
    r"while it catches up": "during catch-up",
    r"the disk alone": "raw disk",
    r"50 who ask for 1 MiB again and again, and read nothing": "50 clients requesting 1 MiB without reading replies",
    r"one who writes 8 MiB": "1 client writing 8 MiB",
    r"one who writes 500 KiB, too little for a pause": "1 client writing 500 KiB (not throttled)",
    r"one who reads 8 MiB": "1 client reading 8 MiB",
    r"2,000 who write 50 values at a time": "2,000 clients pipelining 50 writes",
    r"500 who read 1 MiB": "500 clients reading 1 MiB",
    r"500 who write 1 MiB, twice what a node holds": "500 clients writing 1 MiB (twice the in-flight limit)",
    r"but of another server": "control",
    r"they are answered( after)?": "neighbour's replies",
    r"they are told (\w+)( after)?": r"neighbour's \1 errors",
    r"they are disconnected": "neighbour's disconnects",
    r": largest node$": ": peak node memory",
    r"the most memory of a node, beside any of them": "peak node memory with any neighbour",
    # Catch-up, idle and growth
    r"an empty follower catches up": "catch-up rate",
    r" meanwhile$": " during catch-up",
    r"^busiest server": "CPU of the busiest server",
    r"^largest server": "memory of the largest server",
    r", at once$": ", right after loading",
    r"most memory of a server": "peak server memory",
    r"memory in the end, without mapped files": "final memory, excluding mapped files",
    # Other commands
    r"with another score": "updating scores",
    # CPU time and instructions
    r"processor time of all servers": "CPU time of all servers",
    r"connections and turns": "connections and event loop",
    r"order, sessions, deadlines": "routing, sessions, deadlines",
    r"what joins them": "replica and other code",
    r": all$": ": leader total",
    r"of that, in the kernel": "leader, kernel only",
    r"its loop waits for a processor": "event loop waiting for a CPU",
    r"the followers together": "both followers",
    r": the load generator": ": load generator",
    r"from one reply to the next": "time between replies",
    r"at work on this machine": "busy cores on the machine",
    r": the leader$": ": leader",
    r": a follower$": ": follower",
    # Soak
    r"a step's (\w+)": r"\1 per interval",
    r"busy with servers and load": "CPU of servers and load",
    r"(first|last) step$": r"\1 interval",
}
"""Regular expressions and their replacements, applied in order to the name of a figure, distribution or curve."""


def current_name(name: str) -> str:
    """Return the current name of a figure, distribution or curve."""
    for pattern, replacement in _NAME_RULES.items():
        name = re.sub(pattern, replacement, name)
    return name


def shown(text: str) -> str:
    """Return a scenario's title, or a line that contains one, as people should read it."""
    return text.replace(OWN_CLUSTER_SCENARIO, "SET and GET")


def titles_of(scenario: str) -> list[str]:
    """Return the current title `scenario` and its former titles."""
    return [scenario, *(old for old, new in SCENARIOS.items() if new == scenario)]
