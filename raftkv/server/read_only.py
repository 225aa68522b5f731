"""What a read-only node serves: a stopped node's data, in a temporary copy that has become a cluster of one node.

Invariants:

- The original is never written, and no node can start there while the copy exists.
- The copy has the node's whole log applied, like a recovery from that directory.
- The copy knows no other member and no backup location, so its node dials nothing.
- Its clock stands at the last entry, so no key, lease or lock expires.
- Its only user may not write, also in transactions and scripts. That user can still start a change feed, which an index
  and a watch need.
"""

import secrets
from contextlib import closing
from pathlib import Path
from typing import Final

import msgspec

from raftkv.errors import Corrupt, DirectoryInUse, InvalidRequest, InvalidSettings
from raftkv.kv.acl.users import DEFAULT, READ_ONLY_DEFAULT, SUMMARY, USERS, Summary, UserTable
from raftkv.kv.cluster_settings import SETTINGS_ROW
from raftkv.kv.coordination.rows import prefix_end
from raftkv.kv.replies import Failure
from raftkv.kv.rows.encoding import CONFIGURATION_ROW
from raftkv.kv.rows.store import Store, Writes
from raftkv.node.assembly import NodeAssembly
from raftkv.node.repair.startup import is_only_voter
from raftkv.node.router.users.directory import KnownUsers
from raftkv.raft.membership import encode_configuration
from raftkv.raft.types import Configuration, HardState, Member, SnapshotMeta
from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.config.settings import NodeSettings
from raftkv.server.recovery.survivor import SurvivorData, copy_of_node, open_survivor
from raftkv.server.startup.data_directory import WAL_SETTINGS
from raftkv.storage import users_file
from raftkv.storage.damaged import STATE_PATH
from raftkv.storage.disk import LOCK_PATH, OsDisk
from raftkv.storage.identity import Identity, create_identity, random_incarnation
from raftkv.storage.wal.wal import LogWrite, Wal
from raftkv.support.events import EventLogger

_REFUSAL: Final = Failure(
    "READONLY", "the node is read-only, so nothing changes; start it normally to write or to wait"
)


def readable_copy(original: Path, settings: NodeSettings, events: EventLogger) -> OsDisk:
    """Return the ephemeral directory of the node with `settings`, filled from the data directory `original`.

    Raises:
        InvalidSettings: `original` is not the directory of a node, or belongs to a sharded cluster.
        StorageError: it is unusable, the end of its log is unreadable, or its node is running.
    """
    try:
        disk, identity = copy_of_node(original)
    except InvalidRequest as error:
        raise InvalidSettings(str(error)) from None
    except DirectoryInUse as error:
        raise DirectoryInUse(
            f"{original} is in use by a running node or another command. To read a running node, connect to it: leave "
            "out --read-only, and give --server its address, or the directory of an embedded node"
        ) from error
    with disk.destroyed_on_error():
        member = Member(settings.name, random_incarnation(), str(settings.peer_address))
        with open_survivor(disk, identity, events) as data:
            begin = _apply_log(data, original, Configuration((member,), (member.id,)), events)
            users = _detach(data.state.store, begin)
            data.state.flush()
        for name in set(disk.list("")) - {STATE_PATH, LOCK_PATH}:
            (disk.remove_tree if (disk.root / name).is_dir() else disk.unlink)(name)
        with closing(Wal.open(disk, WAL_SETTINGS)) as wal:
            wal.write([LogWrite(0, HardState(begin.term), begin, (), begin.index)])
        users_file.store(disk, users_file.USERS_PATH, msgspec.msgpack.encode(KnownUsers(users)))
        own = Identity(secrets.token_bytes(16), identity.cluster_name, member.id, member.incarnation, 0, (member,))
        create_identity(disk, own)
    return disk


def _apply_log(data: SurvivorData, original: Path, configuration: Configuration, events: EventLogger) -> SnapshotMeta:
    """Apply the whole log. The stored commit index lags, so acknowledged writes may follow it."""
    stored, machine = data.stored, data.machine
    if stored.quarantined is not None:
        raise Corrupt(f"{original} has no usable state ({stored.quarantined}); read the directory of another node")
    last = stored.last.index
    if (stored.suspect or 0) > last:
        raise Corrupt(
            f"the end of the log in {original} was unreadable after a crash, so acknowledged writes may be missing. "
            "Read the directory of another node, or accept the loss: copy the directory, run `raftkv recover "
            "--data-dir COPY --ignore-backup`, and read the copy"
        )
    if not last:
        raise InvalidSettings(f"{original} holds no data yet; read the directory of another node")
    data.apply(machine, last, lambda done, total: None)
    if machine.shards is not None:
        raise InvalidSettings(
            f"{original} belongs to a sharded cluster, whose nodes cannot be read offline; use `raftkv backup export`"
        )
    if last > stored.committed and not is_only_voter(data.configuration, data.identity.node):
        reason = "the node did not record whether its last entries were committed; they are shown, as after a recovery"
        events.warning("unconfirmed_entries", directory=str(original), count=last - stored.committed, reason=reason)
    return SnapshotMeta(last, machine.applied_term, configuration)


def _detach(store: Store, begin: SnapshotMeta) -> UserTable:
    """Replace the members and the users of the original cluster, and drop its stored settings. Return the users."""
    users = UserTable(Summary(begin.index, count=1), (READ_ONLY_DEFAULT,))
    writes: Writes = {
        CONFIGURATION_ROW: encode_configuration(begin.configuration),
        SETTINGS_ROW: None,
        SUMMARY.prefix: msgspec.msgpack.encode(users.summary),
        USERS.prefix + DEFAULT: msgspec.msgpack.encode(READ_ONLY_DEFAULT),
    }
    store.write(writes, [(USERS.prefix, prefix_end(USERS.prefix))])
    return users


def freeze(node: NodeAssembly, clients: ClientServer) -> None:
    """Stop the clock of an assembled node that serves such a copy, and have it refuse to write and to wait."""
    node.clock.stands_still = True
    node.router.access.denial_reply = node.router.front_end.blocked.refusal = _REFUSAL
    clients.on_in_process = lambda connection_id: None  # the program gets no more rights than other clients
