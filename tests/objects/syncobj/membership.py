"""Conditions on the leader and the voters of a cluster of SyncObj objects."""

from typing import Any

from raftkv_cli.polling import wait_until
from tests.objects.syncobj.conftest import SECONDS


def leader_of(objects: list[Any]) -> Any:
    """The object that leads, once all agree on it."""

    def found() -> Any:
        leaders = {str(one._getLeader()) for one in objects}
        return next((one for one in objects if one._isLeader() and leaders == {str(one.selfNode)}), None)

    return wait_until("there is a leader", found, SECONDS)


def all_vote(node: Any, count: int) -> bool:
    """Whether there are so many members, and `node` counts on all of them."""
    seen = node._SyncObj__engine.member.cluster(now=True)
    return not seen.changing and [member.votes for member in seen.nodes] == [True] * count
