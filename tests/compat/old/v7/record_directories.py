"""Records what release 0.6.0 did, and also functions, logged reads, a typed snapshot and an interrupted live import."""

import sys
from pathlib import Path
from uuid import UUID

import raftkv
from tests.compat import functions, programs
from tests.compat.live_import import importer
from tests.compat.nodes import NodeProcess, call, free_address, wait_until
from tests.compat.old.directories import record
from tests.compat.old.v4.record_directories import run
from tests.compat.old.v5.record_directories import WRITERS
from tests.compat.old.v6.record_directories import EDITS, later_keys
from tests.compat.old.v7.continuous import continuous_backup, encrypted_continuous_backup
from tests.e2e.redis_data import running_redis


def functions_in_log(directory, *options):
    """Functions, logged reads and the new commands, in a log that was never compacted."""
    with NodeProcess(directory) as node:
        node.start_alone(*options)
        wait_until("version 7", lambda: node.status()["machine_version"] >= 7)
        functions.write(node.client)
        if options:
            run("backup", "create", directory / "backup", "--server", node.client)
        contents = {"replies": functions.read(node.client)}
    node.log_path.unlink()
    assert any(functions.ONLY_READ.encode() in path.read_bytes() for path in directory.glob("n1/wal/*.log"))
    return contents


def functions_in_snapshot(directory):
    """The same in a snapshot, and a backup of it."""
    return functions_in_log(directory, "--compact-entries", "10")


def typed_snapshot(directory):
    """A machine whose earlier calls remain only in the call history of a typed snapshot."""
    with raftkv.Node(directory / "n1", client=None, peer=free_address()) as node:
        with programs.Wiki.replicated(node, "wiki") as wiki:
            for number in range(EDITS):
                wiki.edit(number % 3, UUID(int=number), "text " * 2_000)
            pages = wiki.describe()
        assert node.client.xlen("wiki") < EDITS
    return {"edits": EDITS, "pages": pages}


def interrupted_import(directory):
    """A node that crashed after its importer was killed, before the cutover."""
    writes = ("SET a 1", "RPUSH list a b", "XADD stream 1-1 a 1", ["FUNCTION", "LOAD", functions.LIBRARY])
    reads = ("MGET a later", "LRANGE list 0 -1", "XRANGE stream - +", "FUNCTION LIST", "DBSIZE")
    with NodeProcess(directory) as node, running_redis(directory) as source:
        node.start_alone()
        wait_until("version 7", lambda: node.status()["machine_version"] >= 7)
        call(source.address, *writes)
        with importer(source.address, node.client):
            source.call("SET", "later", 2)
            wait_until("the later write", lambda: node.call("GET later"))
        replies = {request: repr(node.call(request)) for request in reads}
    node.log_path.unlink()
    return {"replies": replies}


VERSION_7_WRITERS = (functions_in_log, functions_in_snapshot, typed_snapshot, interrupted_import, later_keys, *WRITERS)
CONTINUOUS_WRITERS = (continuous_backup, encrypted_continuous_backup)

if __name__ == "__main__":
    added = CONTINUOUS_WRITERS if raftkv.__version__ == "0.8.0" else ()
    record(Path(sys.argv[1]), (*added, *VERSION_7_WRITERS))
