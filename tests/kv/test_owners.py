"""The look-ups of permission checks."""

from raftkv.kv.acl.owners import StoredOwners
from raftkv.kv.coordination.task_records import MAX_NAME_BYTES


def test_an_id_that_no_task_can_have_is_not_looked_up():
    owners = StoredOwners(lambda read: b"queue", 0)
    assert owners.queue_of(bytes(MAX_NAME_BYTES), 1) == b"queue"
    assert owners.queue_of(bytes(MAX_NAME_BYTES + 1), 1) is None
