"""Forms the groups of `raftkv cluster start --groups`, as an operator would: by splitting the home group."""

from contextlib import suppress
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import FoundGroup, find_groups
from raftkv.admin.shards.split import await_standbys, run_split
from raftkv.admin.shards.steps import await_outcome, enable_sharding, state_of
from raftkv.errors import Unavailable, Uncertain
from raftkv.support.slots import HOME_SLOT, SLOTS
from raftkv_cli.devcluster.processes import NodeSpec
from raftkv_cli.devcluster.registry import running_node

_TIMEOUT_S: Final = 120.0
_PAUSE_S: Final = 60.0


def in_groups(specs: list[NodeSpec], size: int) -> list[NodeSpec]:
    """Return `specs` in groups of `size`. The first creates the cluster, and the others join it as standbys."""
    return specs[:size] + [
        replace(spec, group=number // size, joins=specs[0].peer, extra=(*spec.extra, "--standby"))
        for number, spec in enumerate(specs[size:], size)
    ]


def equal_splits(groups: int) -> list[range]:
    """Return the slots that home passes on to give `groups` equal ranges. Each is at an end of what home has left."""
    ranges = [range(*ends) for ends in pairwise(SLOTS * number // groups for number in range(groups + 1))]
    return [one for one in ranges[::-1] if one[0] > HOME_SLOT] + [one for one in ranges if one[-1] < HOME_SLOT]


def form_groups(specs: list[NodeSpec]) -> list[FoundGroup]:
    """Make the splits that the running nodes `specs` still lack. Return the groups once these nodes have leaders."""
    home = Admin(running_node(specs[0], 0).with_login(",".join(spec.client for spec in specs if not spec.group)))
    await_outcome(home, "the home group to start", lambda: not state_of(home).state.defers_writes, _TIMEOUT_S)
    owned = state_of(home).state.slots
    splits = {
        slots: [spec.name for spec in specs if spec.group == number]
        for number, slots in enumerate(equal_splits(specs[-1].group + 1), 1)
        if slots[0] in owned
    }
    try:
        await_standbys(home, [name for names in splits.values() for name in names], _TIMEOUT_S)
    except Unavailable as error:
        raise Unavailable(f"{error}. If the first start was interrupted, delete that node's directory") from error
    for slots, names in splits.items():
        enable_sharding(home)
        run_split(home, names, slots, _PAUSE_S)

    def have_leaders() -> list[FoundGroup] | None:
        groups = find_groups(home)
        return groups if sum(one.leader is not None for one in groups) > specs[-1].group else None

    with suppress(Uncertain):  # the table shows which group is down
        return await_outcome(home, "all groups to have leaders", have_leaders)
    return find_groups(home)
