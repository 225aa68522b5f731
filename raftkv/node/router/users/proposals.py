"""Replicates what the operator gave this node: its password file, and an offline reset of the default user."""

from typing import Final

from raftkv.kv.acl.changes import ApplyPasswordFile, ResetDefaultUser
from raftkv.kv.command import Write
from raftkv.kv.replies import Reply
from raftkv.node.router.interfaces import ReplicaInterface
from raftkv.node.router.replicated.session import WriteSession
from raftkv.node.router.users.directory import UserDirectory
from raftkv.node.router.write_run import WriteRun
from raftkv.raft.types import Index

_TIMEOUT_MS: Final = 5_000
_RETRY_MS: Final = 1_000
_COMMAND_BYTES: Final = 128


class Proposals:
    """Writes the changes until the users show them. Repeating one has no effect.

    Args:
        replica: knows the leader and the machine version.
        directory: the known users.
        writes: takes the writes.
    """

    timed_out = False
    closed = False

    def __init__(self, replica: ReplicaInterface, directory: UserDirectory, writes: WriteSession) -> None:
        self._replica = replica
        self._directory = directory
        self._writes = writes
        self.reset_id: bytes | None = None
        self._in_flight = False
        self._next_ms = 0

    @property
    def pending(self) -> Write | None:
        """The next change that the users do not show yet."""
        summary, file_hash = self._directory.table.summary, self._directory.file_hash
        if self.reset_id is not None and self.reset_id not in summary.resets:
            return ResetDefaultUser(self.reset_id, file_hash)
        return None if file_hash is None or file_hash in summary.password_files else ApplyPasswordFile(file_hash)

    def propose(self, now_ms: int) -> bool:
        """Queue the pending change if the cluster can take it now, and return whether it was queued."""
        replica, command = self._replica, self.pending
        if command is None or self._in_flight or now_ms < self._next_ms or replica.leader is None:
            return False
        if not replica.ready_to_serve or replica.machine.machine_version < command.since_version:
            return False
        self._in_flight, self._next_ms = True, now_ms + _RETRY_MS
        self._writes.add(0, WriteRun(self, 0, 1, now_ms + _TIMEOUT_MS), [command], [_COMMAND_BYTES])
        return True

    def writes_answered(self, ticket: int, replies: list[Reply], index: Index) -> None:
        """Allow another attempt."""
        self._in_flight = False
