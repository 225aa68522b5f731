"""Lets a test create a cluster that other nodes can join at once."""

from raftkv.storage.disk import CREATE_ONCE_PATH, OsDisk
from raftkv.storage.identity import identity_exists


def growing(directory):
    """Return the setting that lets a cluster outgrow the node in `directory`, which still creates it if it is empty."""
    disk = OsDisk(directory)
    if not identity_exists(disk):
        (disk.root / CREATE_ONCE_PATH).touch()
    return {"initial_cluster_state": "existing"}
