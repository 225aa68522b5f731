"""Finds the groups of a sharded cluster. Each group is asked about itself, because a node's map may be stale."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus, GroupStatus, NodeStatus, ShardStatus
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, Unavailable
from raftkv.slots import HOME, SLOTS
from raftkv_cli.config.server_option import SERVER_HINT, at_node, client_settings
from raftkv_cli.hints import Hint
from raftkv_cli.output import print_paragraph, print_table
from raftkv_cli.queries import ask, cluster_status, leader_status

NODE_TIMEOUT_S: Final = 3.0
_QUICK_TIMEOUT_S: Final = 1.0
"""For a first round, so that a hung node delays a command little."""
_THREADS: Final = 32


class FoundGroup(Struct, frozen=True):
    """A group, which owns the slots `first` to `last`.

    Attributes:
        addresses: The client addresses of its nodes that answered; `silent` has those of the others.
        state: serving, splitting, sweeping, waiting, retired, suspended, no leader or unreachable.
        problem: Why it does not serve; otherwise empty.
        status: Its leader's, or else another node's. None if no node answered.
    """

    name: str
    first: int
    last: int
    leader: str | None
    nodes: list[str]
    addresses: list[str]
    silent: list[str]
    state: str
    problem: str
    status: ClusterStatus | None

    @property
    def title(self) -> str:
        """Its name and its slots."""
        return f"group {self.name} (slots {self.first}-{self.last})"

    def owns_any(self, slots: Iterable[int]) -> bool:
        """Return whether one of `slots` belongs to this group."""
        return any(self.first <= slot <= self.last for slot in slots)

    def servers(self, like: str) -> str:
        """Return its addresses with the credentials and options of `like`. Raises `Unavailable` if there are none."""
        if not self.addresses:
            raise Unavailable(self.problem)
        return at_node(like, ",".join(self.addresses))


def find_groups(
    servers: str, status: ClusterStatus | None = None, *, timeout_s: float = NODE_TIMEOUT_S
) -> list[FoundGroup]:
    """Return all groups in the order of their slots, or none if the cluster is not sharded.

    `status` is that of one of `servers`, if the caller has it. Raises `Unreachable` if none of them answers.
    """
    first = _map_at(servers) if status is None else status.shards
    if first is None:
        return []
    maps, waiting = [first], [str(address) for address in client_settings(servers).addresses]
    answers: dict[str, ClusterStatus | str] = {}
    with ThreadPoolExecutor(_THREADS) as pool:
        while True:
            waiting += [node.client for one in maps for group in one.groups for node in group.nodes if node.client]
            if not (waiting := [address for address in dict.fromkeys(waiting) if address not in answers]):
                break
            answers |= zip(waiting, pool.map(partial(_ask, servers, first, timeout_s), waiting), strict=True)
            maps = [first, *(one.shards for one in answers.values() if not isinstance(one, str) and one.shards)]
    # A range only shrinks, so the narrowest is the newest.
    listed = sorted((group for one in maps for group in one.groups), key=lambda group: group.first - group.last)
    newest = {group.name: group for group in listed}
    return sorted((_describe(group, answers) for group in newest.values()), key=lambda group: group.first)


def _map_at(servers: str) -> ShardStatus | None:
    """Return the map of the first node that answers. After an error reply, the command's own request reports it."""
    with suppress(ReplyError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        try:
            reply = ask(servers, "RAFTKV.SHARDS", timeout_s=_QUICK_TIMEOUT_S)
        except Unreachable:
            reply = ask(servers, "RAFTKV.SHARDS")
        return msgspec.json.decode(reply, type=ShardStatus) if isinstance(reply, bytes) else None
    return None


def _status_at(server: str, timeout_s: float) -> ClusterStatus:
    """Return a node's status, or for a user who may not read that, as much of it as the map has."""
    try:
        return cluster_status(server, timeout_s=timeout_s)
    except ReplyError as error:
        shards = _map_at(server) if error.code == "NOPERM" else None
        if shards is None or not (own := [group for group in shards.groups if group.name == shards.group]):
            raise
    nodes = [NodeStatus(node.name, "", client=node.client, membership=node.membership) for node in own[0].nodes]
    return ClusterStatus("", own[0].leader, own[0].term, nodes, shards=shards)


def _ask(servers: str, first: ShardStatus, timeout_s: float, address: str) -> ClusterStatus | str:
    """Return the status of the node at `address`, or why there is none."""
    try:
        status = _status_at(at_node(servers, address), timeout_s)
    except RaftkvError as error:
        return str(error).removeprefix("no node answers (").removesuffix(f"); {SERVER_HINT}")
    is_related = status.shards is not None and status.shards.family == first.family
    return status if is_related else f"{address} is not a node of this sharded cluster"


def _describe(listed: GroupStatus, answers: dict[str, ClusterStatus | str]) -> FoundGroup:
    name, found = listed.name, partial(FoundGroup, listed.name, listed.first, listed.last)
    own = {
        at: one for at, one in answers.items() if not isinstance(one, str) and one.shards and one.shards.group == name
    }
    status = max(own.values(), key=lambda one: (one.leader is not None, one.term, _is_leaders(one)), default=None)
    silent = [node.client for node in listed.nodes if isinstance(answers.get(node.client), str)]
    if status is None or status.shards is None:
        reasons = [str(answers[address]) for address in silent]
        problem = f"group {name} is unreachable ({'; '.join(reasons) or 'add one of its nodes to --server'})"
        return found(None, [node.name for node in listed.nodes], [], silent, "unreachable", problem, None)
    problem = status.shards.refusal or ("" if status.leader else f"group {name} has no leader")
    state = _state_of(status.shards) if status.leader else "no leader"
    return found(status.leader, [node.name for node in status.nodes], list(own), silent, state, problem, status)


def _is_leaders(status: ClusterStatus) -> bool:
    return status.report is not None and status.report.name == status.leader


def _state_of(shards: ShardStatus) -> str:
    if shards.suspended:
        return "suspended"
    if shards.phase == "open":
        return "serving" if shards.swept is None else "sweeping"
    return "splitting" if shards.phase == "cut" else shards.phase


def groups_or_whole(servers: str) -> list[FoundGroup]:
    """Like `find_groups`, but an unsharded cluster counts as the home group with all slots."""
    if groups := find_groups(servers):
        return groups
    status = leader_status(servers)
    names, addresses = [node.name for node in status.nodes], [node.client for node in status.nodes if node.client]
    return [FoundGroup(HOME, 0, SLOTS - 1, status.leader, names, addresses, [], "serving", "", status)]


def require_groups(servers: str) -> list[FoundGroup]:
    """Like `find_groups`, but raise `InvalidRequest` if the cluster is not sharded."""
    if groups := find_groups(servers):
        return groups
    cluster_status(servers)  # raises if the reason is another, such as a missing password
    raise InvalidRequest(f"sharding is not enabled; `{Hint.SHARD_ENABLE.line()}` enables it")


def group_named(groups: list[FoundGroup], name: str) -> FoundGroup:
    """Return the group `name`, or raise `InvalidRequest`."""
    if found := next((group for group in groups if group.name == name.lower()), None):
        return found
    raise InvalidRequest(f"there is no group {name[:63]}; the groups are {', '.join(one.name for one in groups)}")


def require_serving(groups: Iterable[FoundGroup], outcome: str) -> None:
    """Raise `Unavailable`, with `outcome` as the start of its message, unless all `groups` serve."""
    if problems := [group.problem for group in groups if group.problem]:
        raise Unavailable(f"{outcome}: {'; '.join(problems)}")


@contextmanager
def naming_group(name: str) -> Iterator[None]:
    """Add the group's name to the message of an error."""
    try:
        yield
    except RaftkvError as error:
        if f"group {name}" not in str(error):
            error.args = (f"group {name}: {error}",)
        raise


def print_groups(groups: list[FoundGroup]) -> None:
    """Print a table of `groups`, and their problems."""
    rows = [
        (one.name, f"{one.first}-{one.last}", one.state, one.leader, _leader_address(one), " ".join(one.nodes) or None)
        for one in groups
    ]
    print_table(("group", "slots", "state", "leader", "client", "nodes"), rows)
    for group in groups:
        if group.problem:
            print_paragraph(f"note: {group.problem}")


def _leader_address(group: FoundGroup) -> str | None:
    return (
        next((node.client for node in group.status.nodes if node.name == group.leader), None) if group.status else None
    )
