"""Recognizes what `raftkv import` is given but cannot read, and says which command can."""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import Final

from raftkv.backup.manifest import MANIFEST_FILE
from raftkv.backup.pages import DATA_FILE

ADDRESS: Final = re.compile(r"(([\w.-]+|\[[0-9a-fA-F:]+\])?:\d{4,5}(/\d+)?(,|$))+")
"""HOST:PORT, or a list of them. A shorter number is more often the minutes of a time in a file's name."""
URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")

FROM_REDIS: Final = "run `raftkv import redis URL` while Redis is running, or import the file of `redis-cli --rdb FILE`"
_FROM_CLUSTER: Final = "to copy the keys of a cluster, run `raftkv export --server SOURCE | raftkv import -`"
_RESTORE: Final = "`raftkv backup restore DIRECTORY` restores it"
_APPEND_ONLY: Final = f"raftkv cannot replay it, so {FROM_REDIS}"
_SIGNATURES: Final = {
    rb"\x28\xb5\x2f\xfd": "it is compressed with Zstandard; run `zstd -dc FILE | raftkv import -`",
    rb"\x04\x22\x4d\x18": "it is compressed with LZ4; run `lz4 -dc FILE | raftkv import -`",
    rb"PK\x03\x04": "it is a ZIP archive; extract it with `unzip`, and import the file in it",
    rb"meta\.json\0.{247}ustar": "it is a snapshot of Consul; import the output of `consul kv export`",
    rb".{257}ustar(  )?\0": "it is a tar archive; extract it with `tar -xf`, and import the file in it",
    rb".{16}\xed\xda\x0c\xed": "it is a database of etcd; import the output of `etcdctl get --prefix '' -w json`",
    rb"\*\d+\r?\n\$\d+\r?\n|#TS:\d+\r\n": (
        "it has Redis commands, which `raftkv shell < FILE` runs. If it is an append-only file, " + FROM_REDIS
    ),
    rb"file .{1,300} seq \d+ type [bhi]": f"it is the manifest of Redis's append-only directory; {_APPEND_ONLY}",
    rb'\{"backup": \{.{1,65000}\n"hmac": "\w*",\r?\n"sha256"': f"it is the manifest of a raftkv backup; {_RESTORE}",
    rb"raftkv[A-Z]{2}": f"it is a file of a node's data directory; {_FROM_CLUSTER}",
    rb"PYSYNCOBJ": "it is a journal of PySyncObj; `raftkv import pysyncobj --journal FILE` imports it",
    rb"\x80[\x02-\x05]": "it is a Python pickle; if PySyncObj wrote it, run `raftkv import pysyncobj --dump FILE`",
}


def describe_content(head: bytes) -> str | None:
    """Return what the file that begins with `head` is, if it is known and cannot be imported."""
    return next((text for signature, text in _SIGNATURES.items() if re.match(signature, head, re.DOTALL)), None)


def describe_address(name: str) -> str | None:
    """Return what `name` is, if it is a URL or a server's address. The text omits `name`, which may hold a password."""
    if url := URL.match(name):
        scheme = url[1].lower()
        if scheme in ("redis", "rediss", "valkey", "valkeys"):
            return "FILE is the URL of a Redis server; `raftkv import redis URL` copies its keys"
        if scheme in ("raftkv", "raftkvs"):
            return f"FILE is the URL of a cluster; {_FROM_CLUSTER}. --server names the cluster to import into"
        return f"FILE is a URL; download it, or pipe it into `raftkv import -`. If it is a backup, {_RESTORE}"
    if ADDRESS.fullmatch(name.rpartition("@")[2]):
        return f"FILE is the address of a server; `raftkv import redis HOST:PORT` copies Redis, and {_FROM_CLUSTER}"
    return None


def describe_path(path: Path) -> str | None:
    """Return what `path` is, if it is a directory or can be recognized only by the files beside it."""
    if not os.path.isdir(path):
        is_backup = path.name == DATA_FILE and os.path.exists(path.with_name(MANIFEST_FILE))
        return f"it is part of a raftkv backup; {_RESTORE}" if is_backup else None
    if os.path.exists(path / MANIFEST_FILE) and os.path.exists(path / DATA_FILE):
        return f"it is a raftkv backup; {_RESTORE}"
    if any(path.glob("*.incr.aof")) or any(path.glob("*/*.incr.aof")):
        return f"it holds Redis's append-only directory; {_APPEND_ONLY}"
    if os.path.isdir(path / "wal") or any(path.glob("*/wal")):
        return f"it is a data directory of raftkv; {_FROM_CLUSTER}"
    example = min(path.glob("*.rdb"), default=None)
    return "it is a directory; name a file" + (f", such as {example}" if example else "")


def later_writes(path: Path) -> Path | None:
    """Return a file with the writes that came after `path`, if that is the base of Redis's append-only directory."""
    if base := re.fullmatch(r"(.+)\.\d+\.base\.rdb(\.\w+)?", path.name):
        for other in sorted(path.parent.glob("*.incr.aof")):
            if other.name.startswith(f"{base[1]}.") and other.stat().st_size:
                return other
    return None
