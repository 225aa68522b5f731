"""Finds the groups of a sharded cluster. Each group is asked about itself, because a node's map may be stale."""

from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

import msgspec
from msgspec import Struct

from raftkv.admin.cluster import Admin
from raftkv.admin.reporter import Hint
from raftkv.admin.servers import SERVER_HINT
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus, GroupStatus, NodeStatus, ShardStatus
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError, Unavailable
from raftkv.support.slots import HOME, SLOTS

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


def at_group(admin: Admin, group: FoundGroup) -> Admin:
    """Return the nodes of `group` that answered, with the login of `admin`. Raises `Unavailable` if there are none."""
    if not group.addresses:
        raise Unavailable(group.problem)
    return admin.at(*group.addresses)


def find_groups(
    admin: Admin, status: ClusterStatus | None = None, *, timeout_s: float = NODE_TIMEOUT_S
) -> list[FoundGroup]:
    """Return all groups in the order of their slots, or none if the cluster is not sharded.

    `status` is that of a node of `admin`, if the caller has it. Raises `Unreachable` if none of them answers.
    """
    first = _map_at(admin) if status is None else status.shards
    if first is None:
        return []
    from concurrent.futures import ThreadPoolExecutor  # slow to import, and only a sharded cluster needs it

    maps, waiting = [first], admin.addresses
    answers: dict[str, ClusterStatus | str] = {}
    with ThreadPoolExecutor(_THREADS) as pool:
        while True:
            waiting += [node.client for one in maps for group in one.groups for node in group.contacts if node.client]
            if not (waiting := [address for address in dict.fromkeys(waiting) if address not in answers]):
                break
            answers |= zip(waiting, pool.map(partial(_ask, admin, first, timeout_s), waiting), strict=True)
            maps = [first, *(one.shards for one in answers.values() if not isinstance(one, str) and one.shards)]
    # A range only shrinks, so the narrowest is the newest.
    listed = sorted((group for one in maps for group in one.groups), key=lambda group: group.first - group.last)
    newest = {group.name: group for group in listed}
    return sorted((_describe(group, answers) for group in newest.values()), key=lambda group: group.first)


def _map_at(admin: Admin) -> ShardStatus | None:
    """Return the map of the first node that answers. After an error reply, the command's own request reports it."""
    with suppress(ReplyError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        try:
            reply = admin.ask("RAFTKV.SHARDS", timeout_s=_QUICK_TIMEOUT_S)
        except Unreachable:
            reply = admin.ask("RAFTKV.SHARDS")
        return msgspec.json.decode(reply, type=ShardStatus) if isinstance(reply, bytes) else None
    return None


def _status_at(admin: Admin, timeout_s: float) -> ClusterStatus:
    """Return a node's status, or for a user who may not read that, as much of it as the map has."""
    try:
        return admin.status(timeout_s=timeout_s)
    except ReplyError as error:
        shards = _map_at(admin) if error.code == "NOPERM" else None
        if shards is None or not (own := [group for group in shards.groups if group.name == shards.group]):
            raise
    nodes = [NodeStatus(node.name, "", client=node.client, membership=node.membership) for node in own[0].nodes]
    return ClusterStatus("", own[0].leader, own[0].term, nodes, shards=shards)


def _ask(admin: Admin, first: ShardStatus, timeout_s: float, address: str) -> ClusterStatus | str:
    """Return the status of the node at `address`, or why there is none."""
    try:
        status = _status_at(admin.at(address), timeout_s)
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


def groups_or_whole(admin: Admin) -> list[FoundGroup]:
    """Like `find_groups`, but an unsharded cluster counts as the home group with all slots."""
    if groups := find_groups(admin):
        return groups
    status = admin.leader_status()
    names, addresses = [node.name for node in status.nodes], [node.client for node in status.nodes if node.client]
    return [FoundGroup(HOME, 0, SLOTS - 1, status.leader, names, addresses, [], "serving", "", status)]


def require_groups(admin: Admin) -> list[FoundGroup]:
    """Like `find_groups`, but raise `InvalidRequest` if the cluster is not sharded."""
    if groups := find_groups(admin):
        return groups
    admin.status()  # raises if the reason is another, such as a missing password
    raise InvalidRequest(f"sharding is not enabled; `{admin.reporter.hint(Hint.SHARD_ENABLE)}` enables it")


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
