"""Backups of an in-memory state machine, which need no node."""

from raftkv.backup.full.archive import write_backup
from raftkv.backup.full.manifest import Source
from raftkv.backup.full.pages import read_page
from raftkv.backup.stores.location import locate
from raftkv.kv.state_machine import read_position
from tests.kv.driver import START_MS, Driver

CLUSTER_ID = "ab" * 16
PASSPHRASE = b"a passphrase of some length"


def filled(keys=3):
    driver = Driver()
    driver.write(*(f"SET key{number} secret-value-{number}" for number in range(keys)))
    return driver


def source_of(store, created_ms=START_MS, cluster_id=CLUSTER_ID, epoch=0):
    position = read_position(store)
    return Source(
        cluster_name="raftkv",
        cluster_id=cluster_id,
        first_cluster_id=CLUSTER_ID,
        epoch=epoch,
        node="n1",
        release="0.2.0",
        created_ms=created_ms,
        index=position.index,
        term=position.term,
        machine_version=position.version,
        digest=position.digest.hex(),
    )


def pages_of(store):
    start = b""
    while (found := read_page(store, start)) is not None:
        page, start = found
        yield page


def backed_up(where, store, passphrase=None, **source):
    """Write a backup of `store`, and return its location."""
    location = locate(str(where))
    write_backup(location, source_of(store, **source), pages_of(store), passphrase)
    return location
