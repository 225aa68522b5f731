"""Finds the groups of a sharded cluster. Each group is asked about itself, because a node's map may be stale."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Final

from msgspec import Struct

from raftkv.codec.status import ClusterStatus, GroupStatus, ShardStatus
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable
from raftkv_cli.config.server_option import SERVER_HINT, at_node, client_settings
from raftkv_cli.output import print_paragraph, print_table
from raftkv_cli.queries import cluster_status

NODE_TIMEOUT_S: Final = 3.0
_THREADS: Final = 32


class FoundGroup(Struct, frozen=True):
    """A group, which owns the slots `first` to `last`.

    Attributes:
        addresses: The client addresses of its nodes that answered.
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
    state: str
    problem: str
    status: ClusterStatus | None

    @property
    def title(self) -> str:
        """Its name and its slots."""
        return f"group {self.name} (slots {self.first}-{self.last})"

    def servers(self, like: str) -> str:
        """Return its addresses with the credentials and options of `like`. Raises `Unavailable` if there are none."""
        if not self.addresses:
            raise Unavailable(self.problem)
        return at_node(like, ",".join(self.addresses))


def find_groups(
    servers: str, status: ClusterStatus | None = None, *, timeout_s: float = NODE_TIMEOUT_S
) -> list[FoundGroup]:
    """Return all groups in the order of their slots, or none if the cluster is not sharded.

    `status` is that of one of `servers`, if the caller has it. Raises the errors of `cluster_status`.
    """
    first = (status or cluster_status(servers, timeout_s=timeout_s)).shards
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


def _ask(servers: str, first: ShardStatus, timeout_s: float, address: str) -> ClusterStatus | str:
    """Return the status of the node at `address`, or why there is none."""
    try:
        status = cluster_status(at_node(servers, address), timeout_s=timeout_s)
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
    if status is None or status.shards is None:
        reasons = [reason for node in listed.nodes if isinstance(reason := answers.get(node.client), str)]
        problem = f"group {name} is unreachable ({'; '.join(reasons) or 'add one of its nodes to --server'})"
        return found(None, [node.name for node in listed.nodes], [], "unreachable", problem, None)
    problem = status.shards.refusal or ("" if status.leader else f"group {name} has no leader")
    state = _state_of(status.shards) if status.leader else "no leader"
    return found(status.leader, [node.name for node in status.nodes], list(own), state, problem, status)


def _is_leaders(status: ClusterStatus) -> bool:
    return status.report is not None and status.report.name == status.leader


def _state_of(shards: ShardStatus) -> str:
    if shards.suspended:
        return "suspended"
    if shards.phase == "open":
        return "serving" if shards.swept is None else "sweeping"
    return "splitting" if shards.phase == "cut" else shards.phase


def require_groups(servers: str) -> list[FoundGroup]:
    """Like `find_groups`, but raise `InvalidRequest` if the cluster is not sharded."""
    if groups := find_groups(servers):
        return groups
    raise InvalidRequest("sharding is not enabled; `raftkv shard enable` enables it")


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
    return group.status.node(group.leader).client if group.status and group.leader else None
