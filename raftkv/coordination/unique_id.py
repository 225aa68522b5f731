"""Notices that a cluster was created again, and so reuses the lease ids, tokens and revisions that a program holds.

That happens to an ephemeral cluster, and to an embedded node whose directory was emptied. In other cases the client
itself refuses the new cluster; see `raftkv.client.unique_id`.
"""

from contextlib import suppress

from raftkv.client.channel import unique_id_of
from raftkv.coordination.backend import Backend
from raftkv.errors import RaftkvError


class UniqueIdCheck:
    """The unique id of the cluster that has last answered `backend`, or else of the first that does."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._id = self._current()

    def _current(self) -> bytes:
        with suppress(RaftkvError):  # a stopped node
            return unique_id_of(self._backend.client())
        return b""

    def has_changed(self) -> bool:
        """Return whether the latest replies have come from another cluster."""
        current = self._current()
        self._id = self._id or current
        return current not in (b"", self._id)
