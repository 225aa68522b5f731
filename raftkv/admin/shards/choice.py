"""Chooses the groups that an operation acts on: the one with a given name, or else by the nodes that were named."""

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup, at_group, find_groups, group_named, require_groups
from raftkv.codec.status import ClusterStatus
from raftkv.errors import InvalidRequest


def chosen_groups(admin: Admin, name: str | None, *, has_position: bool = False) -> list[FoundGroup]:
    """Return the group `name`, or else all groups; none if the cluster is not sharded."""
    groups = find_groups(admin) if name is None else [group_named(require_groups(admin), name)]
    if has_position and len(groups) > 1:
        raise InvalidRequest(f"each group has its own positions; {_choose(groups)}")
    return groups


def group_status(admin: Admin, name: str | None) -> tuple[ClusterStatus, Admin]:
    """Like `best_status`, for the group `name` or else that of `admin`. Says which group that is."""
    status, source = admin.best_status()
    return (status, source) if name is None and status.shards is None else _one_group(admin, name).best_status()


def group_leader_status(admin: Admin, name: str | None) -> ClusterStatus:
    """The same for `leader_status`."""
    if name is None and (status := admin.leader_status()).shards is None:
        return status
    return _one_group(admin, name).leader_status()


def _one_group(admin: Admin, name: str | None) -> Admin:
    groups, given = require_groups(admin), set(admin.addresses)
    # A node that is down counts too, so that a failure does not change the choice.
    listed = [one for one in groups if given & {*one.addresses, *one.silent}]
    if name is None and len(listed) != 1:
        raise InvalidRequest(f"--server does not name the nodes of exactly one group; {_choose(groups)}")
    group = listed[0] if name is None else group_named(groups, name)
    hint = f", one of {len(groups)}; --group chooses another" if name is None and len(groups) > 1 else ""
    admin.reporter.notice(group.title + hint)
    return at_group(admin, group)


def _choose(groups: list[FoundGroup]) -> str:
    return f"choose one with --group: {', '.join(group.name for group in groups)}"
