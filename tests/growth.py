"""Lets a test found a cluster that other nodes can join at once."""

from raftkv.storage.disk import FOUND_ONCE_PATH, OsDisk
from raftkv.storage.identity import identity_exists


def growing(directory):
    """Return the setting that lets a cluster outgrow the node in `directory`. If that is empty, it founds once anyway."""
    disk = OsDisk(directory)
    if not identity_exists(disk):
        (disk.root / FOUND_ONCE_PATH).touch()
    return {"initial_cluster_state": "existing"}
