"""The users that this node knows, and whether they are current.

Invariants:

- The known users never go back in time, although the state may: it loses its newest entries in a crash, and all of
  them when it is rebuilt. The server saves them (`KnownUsers`) and gives them back at the next start.
- Nodes report the revision of their users on every new connection and after every change. A node that has heard of a
  newer revision than its own is *lagging*, and serves no data until it has caught up. A node without a state can reach
  data only through its peers, so it hears of the users first.
- A password file counts on its own node at once, even before the cluster can replicate it.
"""

from collections.abc import Callable

import msgspec
from msgspec import Struct

from raftkv.codec.peer_messages import UsersRevision
from raftkv.kv.acl.changes import ReadUsers
from raftkv.kv.acl.users import DEFAULT, OPEN_DEFAULT, User, UserTable, with_password_file
from raftkv.node.router.interfaces import MachineInterface, ReplicaInterface
from raftkv.raft.ready import Role
from raftkv.raft.types import Index, NodeId


class KnownUsers(Struct, frozen=True, array_like=True):
    """What a node remembers across a restart: its users, and the newest revision that it has heard of."""

    table: UserTable = UserTable()
    newest: Index = 0


class UserDirectory:
    """The users of one node.

    Args:
        replica: holds the state.
        send: sends a message to a peer.
    """

    def __init__(self, replica: ReplicaInterface, send: Callable[[NodeId, object], bool]) -> None:
        self._replica = replica
        self._send = send
        self.table = UserTable()
        self.users: dict[bytes, User] = {DEFAULT: OPEN_DEFAULT}
        """The users in force, by name."""
        self.file_hash: bytes | None = None
        """The hash of this node's password file."""
        self.lagging = False
        self._reported: dict[NodeId, Index] = {}
        self._peers: dict[NodeId, None] = {}
        self._read_from: MachineInterface | None = None
        """The state machine that `table` agrees with, if any."""

    @property
    def known(self) -> KnownUsers:
        """What to remember across a restart."""
        return KnownUsers(self.table, max(self._reported.values(), default=0))

    @property
    def is_blank(self) -> bool:
        """Whether this node has seen no replicated users. Its password file, if any, may be outdated."""
        return not self.table.summary.revision

    @property
    def needs_refresh(self) -> bool:
        """Whether the state may have other users, although no applied entry has said so."""
        return self._read_from is not self._replica.machine

    def restore(self, known: KnownUsers, file_hash: bytes | None) -> None:
        """Start from the users of the previous run and the password file."""
        self.file_hash, self._read_from = file_hash, None
        self._reported[self._replica.node] = known.newest
        self._adopt(known.table)
        self.refresh()

    def refresh(self) -> None:
        """Take the users from the state, unless it is unusable or older than they are."""
        replica, revision = self._replica, self.table.summary.revision
        self._read_from = None
        if not replica.ready_to_serve:
            return
        machine = replica.machine
        if replica.role is Role.LEADER and machine.applied_term == replica.term:
            self._reported.clear()  # nothing is newer; a forced recovery may even have lost a revision
        elif machine.applied_index < revision:
            return
        self._read_from = machine
        encoded = machine.read(ReadUsers(revision))
        if isinstance(encoded, bytes):
            self._adopt(msgspec.msgpack.decode(encoded, type=UserTable))
            for peer in self._peers:
                self._send(peer, UsersRevision(self.table.summary.revision))
        self._compare()

    def _adopt(self, table: UserTable) -> None:
        users = {DEFAULT: OPEN_DEFAULT} | {user.name: user for user in table.users}
        applied = table.summary.password_files
        if self.file_hash is not None and self.file_hash not in applied:
            users[DEFAULT] = with_password_file(users[DEFAULT], self.file_hash, applied)
        self.table, self.users = table, users
        self._compare()

    def _compare(self) -> None:
        self.lagging = self.table.summary.revision < self.known.newest

    def peer_connected(self, node: NodeId) -> None:
        """Greet a peer, and report later changes to it."""
        self._peers[node] = None
        self.greet(node)

    def greet(self, node: NodeId) -> None:
        """Report the revision to a peer. Without users nothing is sent."""
        if revision := max(self.table.summary.revision, self.known.newest):
            self._send(node, UsersRevision(revision, greeting=True))

    def peer_disconnected(self, node: NodeId) -> None:
        """Stop reporting to a peer. Its own report still counts."""
        self._peers.pop(node, None)

    def heard(self, node: NodeId, revision: Index) -> None:
        """Record the revision of a peer's users."""
        self._reported[node] = revision
        self._compare()
