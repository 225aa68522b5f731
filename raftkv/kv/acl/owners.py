"""Looks up what the ids in a request refer to, for its permission check."""

from collections.abc import Callable

from raftkv.kv.acl.changes import LeaseIsOwned, ProfileQueues, TaskQueue
from raftkv.kv.command import Read
from raftkv.kv.coordination.task_records import MAX_NAME_BYTES
from raftkv.kv.replies import Reply


class StoredOwners:
    """The `kv.key_access.Owners` of a state, for requests in `database`.

    `read` executes a read on the state, or returns None if there is none.
    """

    def __init__(self, read: Callable[[Read], Reply], database: int) -> None:
        self._read = read
        self._database = database

    def queue_of(self, task_id: bytes, fence: int | None) -> bytes | None:
        """Return the queue of a task, or None if this node does not know the task."""
        if len(task_id) > MAX_NAME_BYTES:  # no task has it, and the look-up could be too slow for the event loop
            return None
        found = self._read(TaskQueue(self._database, task_id, fence))
        return found if isinstance(found, bytes) else None

    def queues_of(self, profile_id: bytes) -> list[bytes] | None:
        """Return the queues of a worker's profile, or None if this node does not know the profile."""
        found = self._read(ProfileQueues(profile_id)) if len(profile_id) <= MAX_NAME_BYTES else None
        return [queue for queue in found if isinstance(queue, bytes)] if isinstance(found, list) else None

    def owns_lease(self, user: bytes, lease: int) -> bool:
        """Return whether the lease was granted to `user`, or has ended."""
        return self._read(LeaseIsOwned(lease, user)) == 1
