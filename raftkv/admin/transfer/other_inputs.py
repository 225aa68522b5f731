"""Recognizes what `raftkv import` is given but cannot read, and says which command can."""

import os
import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from raftkv.admin.reporter import Hint, Reporter
from raftkv.backup.full.manifest import MANIFEST_FILE
from raftkv.backup.full.pages import DATA_FILE

ADDRESS: Final = re.compile(r"(([\w.-]+|\[[0-9a-fA-F:]+\])?:\d{4,5}(/\d+)?(,|$))+")
"""HOST:PORT, or a list of them. A shorter number is more often the minutes of a time in a file's name."""
URL: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*)://")

_RESTORE: Final = "`raftkv backup restore DIRECTORY` restores it"
_SIGNATURES: Final[dict[bytes, Callable[[Reporter], str]]] = {
    rb"\x28\xb5\x2f\xfd": lambda reporter: (
        f"it is compressed with Zstandard; run `zstd -dc FILE | {reporter.hint(Hint.IMPORT, '-')}`"
    ),
    rb"\x04\x22\x4d\x18": lambda reporter: (
        f"it is compressed with LZ4; run `lz4 -dc FILE | {reporter.hint(Hint.IMPORT, '-')}`"
    ),
    rb"PK\x03\x04": lambda _: "it is a ZIP archive; extract it with `unzip`, and import the file in it",
    rb"meta\.json\0.{247}ustar": lambda _: "it is a snapshot of Consul; import the output of `consul kv export`",
    rb".{257}ustar(  )?\0": lambda _: "it is a tar archive; extract it with `tar -xf`, and import the file in it",
    rb".{16}\xed\xda\x0c\xed": lambda _: (
        "it is a database of etcd; import the output of `etcdctl get --prefix '' -w json`"
    ),
    rb"\*\d+\r?\n\$\d+\r?\n|#TS:\d+\r\n": lambda reporter: (
        f"it has Redis commands, which `{reporter.hint(Hint.SHELL)} < FILE` runs. "
        f"If it is an append-only file, {from_redis(reporter)}"
    ),
    rb"file .{1,300} seq \d+ type [bhi]": lambda reporter: (
        f"it is the manifest of Redis's append-only directory; {_append_only(reporter)}"
    ),
    rb'\{"backup": \{.{1,65000}\n"hmac": "\w*",\r?\n"sha256"': lambda _: (
        f"it is the manifest of a raftkv backup; {_RESTORE}"
    ),
    rb"raftkv[A-Z]{2}": lambda reporter: f"it is a file of a node's data directory; {_from_cluster(reporter)}",
    rb"PYSYNCOBJ": lambda _: "it is a journal of PySyncObj; `raftkv import pysyncobj --journal FILE` imports it",
    rb"\x80[\x02-\x05]": lambda _: (
        "it is a Python pickle; if PySyncObj wrote it, run `raftkv import pysyncobj --dump FILE`"
    ),
}
"""A description is built only when it is needed, because spelling a hint may ask a node."""


def from_redis(reporter: Reporter) -> str:
    """Return the advice for a file of Redis that lacks data or cannot be replayed."""
    command = reporter.hint(Hint.IMPORT_REDIS, "URL")
    return f"run `{command}` while Redis is running, or import the file of `redis-cli --rdb FILE`"


def use_server(reporter: Reporter) -> str:
    """Return the advice for an RDB file that only its server can read."""
    return f"load the file into its server, and import from that with `{reporter.hint(Hint.IMPORT_REDIS, 'URL')}`"


def _from_cluster(reporter: Reporter) -> str:
    return f"to copy the keys of a cluster, run `raftkv export --server SOURCE | {reporter.hint(Hint.IMPORT, '-')}`"


def _append_only(reporter: Reporter) -> str:
    return f"raftkv cannot replay it, so {from_redis(reporter)}"


def describe_content(head: bytes, reporter: Reporter) -> str | None:
    """Return what the file that begins with `head` is, if it is known and cannot be imported."""
    return next(
        (describe(reporter) for signature, describe in _SIGNATURES.items() if re.match(signature, head, re.DOTALL)),
        None,
    )


def describe_address(name: str, reporter: Reporter) -> str | None:
    """Return what `name` is, if it is a URL or a server's address. The text omits `name`, which may hold a password."""
    if url := URL.match(name):
        scheme = url[1].lower()
        if scheme in ("redis", "rediss", "valkey", "valkeys"):
            return f"FILE is the URL of a Redis server; `{reporter.hint(Hint.IMPORT_REDIS, 'URL')}` copies its keys"
        if scheme in ("raftkv", "raftkvs"):
            return f"FILE is the URL of a cluster; {_from_cluster(reporter)}. --server names the cluster to import into"
        command = reporter.hint(Hint.IMPORT, "-")
        return f"FILE is a URL; download it, or pipe it into `{command}`. If it is a backup, {_RESTORE}"
    if ADDRESS.fullmatch(name.rpartition("@")[2]):
        command = reporter.hint(Hint.IMPORT_REDIS, "HOST:PORT")
        return f"FILE is the address of a server; `{command}` copies Redis, and {_from_cluster(reporter)}"
    return None


def describe_path(path: Path, reporter: Reporter) -> str | None:
    """Return what `path` is, if it is a directory or can be recognized only by the files beside it."""
    if not os.path.isdir(path):
        is_backup = path.name == DATA_FILE and os.path.exists(path.with_name(MANIFEST_FILE))
        return f"it is part of a raftkv backup; {_RESTORE}" if is_backup else None
    if os.path.exists(path / MANIFEST_FILE) and os.path.exists(path / DATA_FILE):
        return f"it is a raftkv backup; {_RESTORE}"
    if any(path.glob("*.incr.aof")) or any(path.glob("*/*.incr.aof")):
        return f"it holds Redis's append-only directory; {_append_only(reporter)}"
    if os.path.isdir(path / "wal") or any(path.glob("*/wal")):
        return f"it is a data directory of raftkv; {_from_cluster(reporter)}"
    example = min(path.glob("*.rdb"), default=None)
    return "it is a directory; name a file" + (f", such as {example}" if example else "")


def later_writes(path: Path) -> Path | None:
    """Return a file with the writes that came after `path`, if that is the base of Redis's append-only directory."""
    if base := re.fullmatch(r"(.+)\.\d+\.base\.rdb(\.\w+)?", path.name):
        for other in sorted(path.parent.glob("*.incr.aof")):
            if other.name.startswith(f"{base[1]}.") and other.stat().st_size:
                return other
    return None
