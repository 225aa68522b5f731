"""The operations of RAFTKV.SHARD that prepare a split. Each concerns only the node that is asked."""

from collections.abc import Callable, Sequence

import msgspec

from raftkv.codec.split_facts import NodeHoldings
from raftkv.errors import Busy, InvalidRequest, Unavailable
from raftkv.kv.rows.databases import DATABASES
from raftkv.kv.shards.usage import coordination_usage, database_usage
from raftkv.node.replica.replica import Replica
from raftkv.node.shards.former_members import present_members
from raftkv.server.config.effective_settings import backup_key_hash
from raftkv.server.config.settings import NodeSettings
from raftkv.storage.state.directory import StateDirectory
from raftkv.support.text.advice import Advice


class GrowthCommands:
    """Implements the router's `GrowthInterface`. `leave` restarts the node in the group with the given peer addresses."""

    def __init__(
        self, settings: NodeSettings, replica: Replica, state: StateDirectory, leave: Callable[[Sequence[str]], None]
    ) -> None:
        self._settings = settings
        self._replica = replica
        self._state = state
        self._leave = leave

    def holdings(self) -> bytes:
        found = NodeHoldings(self._replica.space.store_bytes, backup_key_hash(self._settings).hex())
        return msgspec.json.encode(found)

    def usage(self, database: int | None, cursor: bytes) -> bytes:
        if database is not None and not 0 <= database < DATABASES:
            raise InvalidRequest(f"the database must be between 0 and {DATABASES - 1}")
        if not self._replica.ready_to_serve:
            raise Unavailable("this node has no state yet, or is rebuilding it; ask another node")
        rows = self._state.store
        page = coordination_usage(rows, cursor) if database is None else database_usage(rows, database, cursor)
        return msgspec.json.encode(page)

    def move(self, group: str) -> None:
        raft, state = self._replica.raft, self._replica.machine.shards
        if raft.node not in raft.configuration.standbys or raft.node in raft.view.voting:
            raise InvalidRequest(f"{raft.node} is not a standby; {Advice.MEMBER_DEMOTE.code(raft.node)} first")
        if raft.membership.index > raft.committed or (state is not None and state.defers_writes):
            raise Busy("a membership change or a split is in progress")
        members = [
            member for one in (state.groups if state else ()) if one.name == group for member in present_members(one)
        ]
        if not members:
            raise InvalidRequest(f"{raft.node} knows no other group {group[:63]}")
        self._leave([member.peer for member in members])
