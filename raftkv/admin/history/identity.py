"""Identifies a cluster by a node's reply to HELLO, which every user may send."""

from msgspec import Struct, field

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import TIMEOUT_S
from raftkv.client.command import Command, Kind
from raftkv.client.replies import as_is


class ClusterIdentity(Struct, frozen=True):
    """A cluster, whatever its addresses. A restore changes only the `epoch`, unless it creates a new cluster.

    Attributes:
        id: That of the group that answered. Clusters that were created with the same settings share it.
        unique_id: A random id that all groups share. It is empty at early machine versions.
    """

    id: str
    unique_id: str = field(name="founding")
    epoch: int

    def is_same_cluster(self, other: ClusterIdentity) -> bool:
        """Return whether both are of one cluster, in any epoch."""
        if self.unique_id and other.unique_id:
            return self.unique_id == other.unique_id
        return self.id == other.id

    def is_restored_since(self, earlier: ClusterIdentity) -> bool:
        """Return whether the group has been restored or recovered since it was `earlier`."""
        return self.id == earlier.id and self.epoch != earlier.epoch


def identify(admin: Admin) -> ClusterIdentity:
    """Return the cluster that a client of `admin` writes to. Raises the errors of a client."""
    with admin.client(timeout_s=TIMEOUT_S) as client:
        reply = client.run(Command((b"HELLO",), Kind.NODE, as_is))
    fields = reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
    unique_id = fields.get(b"family") or fields.get(b"founding") or fields.get(b"ephemeral", b"")
    return ClusterIdentity(fields.get(b"cluster", b"").decode(), unique_id.decode(), fields.get(b"epoch", 0))
