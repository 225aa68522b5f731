"""Embedded nodes with a continuous backup."""

import json
from pathlib import Path

from raftkv.backup.full.manifest import MANIFEST_FILE
from tests.backup.restored_nodes import run
from tests.objects.conftest import node_at
from tests.waiting import wait_until


def logging_node(directory, destination, **settings):
    return node_at(directory, **{"backup_to": destination, "backup_log_ms": 20} | settings)


def report(node):
    return node.status().report.backup_log


def wait_for_backup(node):
    """Return the entry that the node reports as backed up, once it has no lag."""
    return wait_until("the backup to catch up", lambda: not (found := report(node)).lag_ms and found.index)


def wait_for_full_backup(destination):
    """Wait until the directory has a complete full backup. A node makes its first one in the background."""
    wait_until("a full backup", lambda: any(Path(destination).glob(f"*/{MANIFEST_FILE}")))


def verified(destination, *options):
    """Return the entry that `backup verify` reaches."""
    output = run("verify", destination, "--json", *options)
    return json.loads(output[output.index("{") :])["source"]["index"]
