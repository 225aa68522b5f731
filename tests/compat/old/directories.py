"""Records data directories, and what they contain."""

import base64
import json
import tarfile
import tempfile
import time
from pathlib import Path

import pysyncobj

import raftkv
from raftkv.objects import syncobj
from tests.compat import programs
from tests.compat.nodes import NodeProcess, call, command_line, free_address, wait_until

YEAR_2200_MS = 7_258_118_400_000
SESSION = "ab" * 16
WRITES = (
    "SET starts 0", "SET string value", "SET number 41", "INCR number", "INCRBYFLOAT decimal 1.5", "SETBIT bits 77 1",
    "SETRANGE long 40000 x", "HSET hash a 1 b 2 c 3", "HDEL hash c", "RPUSH list a b c", "LPUSH list z", "LINSERT list AFTER a y",
    "SADD set a b 3", "ZADD zset 1 a 2.5 b -inf c", "PFADD sparse a b c", "PFADD dense " + " ".join(map(str, range(3000))),
    "XADD stream 1-1 a 1", "XADD stream 2-0 b 2", "XADD stream * c 3", "XDEL stream 2-0", "XGROUP CREATE stream group 0",
    "XREADGROUP GROUP group alice COUNT 1 STREAMS stream >", "XGROUP CREATECONSUMER stream group bob", "SET deleted 1", "DEL deleted",
    *(f"PEXPIREAT {key} {YEAR_2200_MS}" for key in ("string", "list", "set", "zset", "stream")),
    f"HPEXPIREAT hash {YEAR_2200_MS} FIELDS 1 a", f"RAFTKV.SESSION {SESSION}", f"RAFTKV.ONCE {SESSION} 1 0 INCR once",
    "RAFTKV.EXEC 0 2 INCR together 3 RPUSH list t",
)  # fmt: skip
KEYS = (
    "string",
    "number",
    "decimal",
    "bits",
    "hash",
    "list",
    "set",
    "zset",
    "sparse",
    "stream",
    "once",
    "together",
    "deleted",
    "tail",
)
CHANGING = {("RAFTKV.REVISIONS", "hash"), ("RAFTKV.REVISIONS", "deleted")}
"""These revisions change when something expires."""
READS = (
    *(f"{name} {key}" for key in KEYS for name in ("TYPE", "RAFTKV.REVISIONS") if (name, key) not in CHANGING),
    "MGET string number decimal bits sparse once together deleted tail", "STRLEN long", "GETRANGE long -2 -1", "HGETALL hash",
    "LRANGE list 0 -1", "SMEMBERS set", "ZRANGE zset 0 -1 WITHSCORES", "PFCOUNT sparse", "PFCOUNT dense", "XRANGE stream - +",
    "XINFO GROUPS stream", "XPENDING stream group", "XGROUP CREATECONSUMER stream group bob", "PTTL number", "HPTTL hash FIELDS 1 b",
    f"RAFTKV.ONCE {SESSION} 1 0 INCR once", "GET once", "DBSIZE",
)  # fmt: skip
EXPIRY_READS = (
    *(f"PEXPIRETIME {key}" for key in ("string", "list", "set", "zset", "stream")),
    "HPEXPIRETIME hash FIELDS 1 a",
)


def server(directory, *options):
    """Write every type, then crash with some writes in the log only, and with a key and a field about to expire."""
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        call(node.client, *WRITES, *["INCR tail"] * 205)
        contents = {
            "replies": {request: repr(node.call(request)) for request in READS},
            "expiring": EXPIRY_READS,
            "expires_at_ms": YEAR_2200_MS,
            "written_at_ms": int(time.time() * 1000),
        }
        call(node.client, "SET brief 1 PX 500", "HSET hash brief 1", "HPEXPIRE hash 500 FIELDS 1 brief")
    node.log_path.unlink()
    contents["log_begins_after"] = json.loads(command_line("wal", "inspect", node.data_dir, "--json").stdout)["begin"][
        0
    ]
    return contents


def log_tail(directory):
    """A log that was never compacted."""
    contents = server(directory)
    assert contents["log_begins_after"] == 0
    return contents


def snapshot(directory):
    """A snapshot, and the log after it."""
    contents = server(directory, "--compact-entries", "50")
    assert contents["log_begins_after"] > len(WRITES)
    return contents


def embedded(directory):
    """An embedded node with every collection, and a machine with a checkpoint and later commands."""
    with (
        raftkv.Node(directory / "n1", client=None, peer=free_address()) as node,
        programs.Bank.replicated(node, "bank") as bank,
    ):
        made = programs.collections(node)
        made["settings"].update({"colour": "blue", "größe": [1, 2.5, None, {"a": True}]})
        made["settings"].set("lease", 1, ttl=5e9)
        made["tokens"]["alice"] = b"\x00password"
        is_first = raftkv.__version__ == "0.1.0"  # that release accepted text, and read it back as base64
        made["tokens"]["bob"] = "password" if is_first else base64.b64decode("password")
        made["orders"]["first"] = programs.ORDER
        made["list"].extend([1, "two", [3]])
        made["queue"].put({"job": 1})
        made["set"].update([1, "1"])
        made["counter"].add(42)
        bank.deposit("alice", 5, bytes(1 << 20))
        wait_until("the checkpoint", lambda: node.client.exists("bank:checkpoint"))
        bank.deposit("bob", 7)
        try:
            bank.deposit("bob", -1)
        except ValueError:
            return {"bank": repr(bank.state())}
    raise AssertionError("the deposit was not refused")


def syncobj_host(directory):
    """A host with a password. Its checkpoint and its later calls both hold pickles that name raftkv's classes."""
    consumers = counter, mapping, sequence, members, queue, heap = programs.batteries()
    host = programs.host_class(syncobj)(
        free_address(), consumers, journalFile=str(directory / "journal"), password=programs.PASSWORD
    )
    wait_until("the host", host.isReady)
    for number in (1, 2):
        host.keep([*programs.batteries(), raftkv.Busy("an error as a value")], sync=True)
        counter.inc(sync=True)
        mapping.set(number, {"nested": (number,)}, sync=True)
        for put in (sequence.append, members.add, queue.put, heap.put):
            put(number, sync=True)
        if number == 1:
            host.forceLogCompaction()
            wait_until("the checkpoint", lambda: host._getRaftLogSize() == 1)
    host.destroy_synchronous()
    return {}


def syncobj_imported(directory):
    """A host whose journal begins with the state that it took over from PySyncObj's files."""
    with tempfile.TemporaryDirectory() as before:
        journal = str(Path(before) / "journal")
        original = programs.host_class(pysyncobj)(free_address(), journalFile=journal)
        original.keep("from PySyncObj", sync=True)
        original.destroy_synchronous()
        host = programs.host_class(syncobj)(free_address(), journalFile=str(directory / "journal"))
        host.takeOver(journal)
        host.keep("from raftkv", sync=True)
        host.destroy_synchronous()
    return {}


def _anonymous(member):
    member.uid, member.gid, member.uname, member.gname = 0, 0, "", ""
    return None if Path(member.name).name.startswith("LOG") and member.isfile() else member  # RocksDB's diagnostics


COMMON = (log_tail, snapshot, embedded, syncobj_host, syncobj_imported)


def record(target, writers):
    """Write one archive for each of `writers`, with `contents.json` in it."""
    (target / "directories").mkdir(exist_ok=True)
    for write in writers:
        with tempfile.TemporaryDirectory() as place:
            (Path(place) / "contents.json").write_text(json.dumps(write(Path(place))))
            with tarfile.open(target / "directories" / f"{write.__name__}.tar.xz", "w:xz", preset=2) as archive:
                archive.add(place, ".", filter=_anonymous)
