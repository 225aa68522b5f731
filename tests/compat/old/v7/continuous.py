"""Records the continuous backup of a node that loses its disk after each run. It needs release 0.8.0."""

import shutil
from datetime import UTC, datetime, timedelta

from tests.compat.nodes import NodeProcess, call, wait_until

READS = ("LRANGE steps 0 -1", "HGETALL runs", "GET scripted", "STRLEN large", "EXISTS first")
CLOCK_MARGIN = timedelta(seconds=1)


def continuous_backup(directory, *options):
    """Three runs, of which the second is killed, and what the node held at two moments of each."""
    backups, moments = directory / "backups", []
    backups.mkdir()
    with NodeProcess(directory) as node:
        for run, end in enumerate((node.stop, node.kill, node.stop), 1):
            node.start_alone("--backup-to", backups, "--backup-log-ms", 50, "--restore-if-empty", *options)
            wait_for_backup(node)
            for step in ("SET first 1", "DEL first"):
                call(node.client, step, ["RPUSH", "steps", f"{run}: {step}"], f"HINCRBY runs {run} 1")
                node.call(["APPEND", "large", "text " * 20_000])
                node.call(["EVAL", "return redis.call('INCR', KEYS[1])", 1, "scripted"])
                moments.append(moment(node))
            end()
            shutil.rmtree(node.data_dir)
    node.log_path.unlink()
    return {"moments": moments}


def encrypted_continuous_backup(directory):
    """The same with a passphrase."""
    key_file = directory / "backup.key"
    key_file.touch(0o600)
    key_file.write_text("the passphrase of a recording")
    return continuous_backup(directory, "--backup-key-file", key_file)


def wait_for_backup(node):
    """The index of the last entry, once that is backed up."""

    def caught_up():
        report = node.status()["report"]["backup_log"]
        return not report["lag_ms"] and report["index"]

    return wait_until("the backup", caught_up)


def moment(node):
    """The node's contents and position, and a time that is well apart from all writes."""
    index = wait_for_backup(node)
    time = datetime.now(UTC) + CLOCK_MARGIN
    wait_until("a pause in the writes", lambda: datetime.now(UTC) > time + CLOCK_MARGIN)
    replies = {request: repr(node.call(request)) for request in READS}
    return {"index": index, "time": time.isoformat(timespec="milliseconds"), "replies": replies}
