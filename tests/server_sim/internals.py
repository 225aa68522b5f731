"""Reads a node's state from its memory, which takes no time and works after a kill.

This is the only module that names a server's internals.
"""

from typing import NamedTuple


class Position(NamedTuple):
    """A log entry. A greater position belongs to a newer log."""

    term: int = 0
    index: int = 0


class OpenNode:
    """A node that has opened its directory."""

    def __init__(self, server):
        self._server, self._node, self._raft = server, server._node, server._node.replica.raft
        self.cluster_id, self.incarnation = server._directory.identity.cluster_id, self._raft.incarnation

    @classmethod
    def of(cls, server, earlier):
        """Return the node of `server`, or None. It is `earlier`, unless the server has opened its directory again."""
        if earlier and earlier._node is server._node:
            return earlier
        return cls(server) if server._node else None

    @property
    def unique_id(self):
        """Empty until the node has applied the entry that sets it."""
        return self._node.replica.machine.unique_id

    @property
    def stored_numbers(self):
        """The numbers that `raftkv config set` has stored in its state."""
        return self._node.replica.machine.settings.numbers

    @property
    def group(self):
        """Empty unless the cluster is sharded."""
        shards = self._node.replica.machine.shards
        return shards.group if shards else ""

    @property
    def is_suspended(self):
        """Whether its group waits for `raftkv shard resume`."""
        return self._node.replica.machine.shards.suspended

    @property
    def machine(self):
        return self._node.replica.machine

    @property
    def is_running(self):
        """Whether it has finished starting, and has not begun to stop."""
        return self._server._readiness is not None and not self._server._stop.is_set()

    @property
    def is_marked(self):
        """Whether it takes its directory for an old copy, or would at its next start."""
        return bool(self._node.old_copy.waiting)

    @property
    def term(self):
        return self._raft.term

    @property
    def vote(self):
        return self._raft.vote

    @property
    def leader(self):
        return self._raft.leader

    @property
    def configuration(self):
        return self._raft.view.configuration

    @property
    def committed(self):
        return self._position(self._raft.committed)

    @property
    def persisted(self):
        return self._position(self._raft.persisted_index)

    @property
    def end_index(self):
        return self._raft.last_index

    @property
    def durable(self):
        """A committed entry that a crash cannot take."""
        index = self._raft.durable_commit
        return self._position(index) if index >= self._raft.log.begin.index else Position()

    def _position(self, index):
        log = self._raft.log
        index = max(index, log.begin.index)
        return Position(log.term_at(index), index)

    def holds(self, position):
        """Return whether the log has this entry, or has been compacted past it."""
        log = self._raft.log
        return log.term_at(position.index) == position.term or Position(log.begin.term, log.begin.index) > position

    def committed_after(self, index):
        """Return the position and the configuration of each committed entry after `index` that the log still has."""
        indexes = range(max(index + 1, self._raft.log.begin.index), self.committed.index + 1)
        return [(self._position(one), self._raft.membership.at(one)) for one in indexes]
