"""Starts a split and follows it. The groups drive the split, so it also ends if this process does."""

import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from raftkv.admin.cluster import MAX_CAUGHT_UP_LAG, Admin
from raftkv.admin.effects import changing
from raftkv.admin.reporter import Hint
from raftkv.admin.shards.groups import FoundGroup, require_serving
from raftkv.admin.shards.steps import PAUSE_S, STEP_TIMEOUT_S, ask_leader, await_outcome, state_of
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.kv.shards.state import Phase, remainder
from raftkv.support.slots import HOME_SLOT

_PROGRESS_INTERVAL_S: Final = 5.0


def parent_of(groups: Sequence[FoundGroup], names: Sequence[str]) -> FoundGroup:
    """Return the one of `groups` that has the standbys `names`."""
    standbys = {
        group.name: [node.name for node in group.status.nodes if node.membership == "standby"]
        for group in groups
        if group.status is not None
    }
    parents = [group for group in groups if {*names} <= {*standbys.get(group.name, ())}]
    if len(parents) > 1:
        listed = " and ".join(group.name for group in parents)
        raise InvalidRequest(f"the groups {listed} have standbys with these names; choose one with --group")
    if not parents:
        facts = [f"group {group} has {' '.join(found)}" for group, found in standbys.items() if found]
        facts += [group.problem for group in groups if group.status is None]
        raise InvalidRequest(
            f"no group has the standbys {' '.join(names)} ({'; '.join(facts) or 'there are no standbys'}); "
            "`raftkv shard add` takes any running members, and `raftkv member demote` makes a voter a standby. Start a "
            "new node with `raftkv node --join PEER --standby`, where PEER is a peer address of the group to split"
        )
    require_serving(parents, "no split was started")
    return parents[0]


def divide(parent: FoundGroup, wanted: range | None) -> tuple[range, range]:
    """Return the slots that `parent` keeps and those that it passes on: `wanted`, or the half without the home slot."""
    owned = range(parent.first, parent.last + 1)
    lower, upper = owned[: len(owned) // 2], owned[len(owned) // 2 :]
    moved = wanted or (lower if HOME_SLOT in upper else upper)
    if (kept := remainder(owned, moved.start, moved.stop - 1)) is None:
        raise InvalidRequest(f"a split takes a range at either end of {parent.title}, and leaves at least one slot")
    if HOME_SLOT in moved:
        raise InvalidRequest(f"slot {HOME_SLOT} holds the coordination data, and stays with the home group")
    return kept, moved


def await_standbys(admin: Admin, names: Sequence[str], timeout_s: float) -> None:
    """Wait until `names` are caught-up standbys of the group at `admin`. Raises `Unavailable`."""
    deadline, report_at = time.monotonic() + timeout_s, 0.0
    while obstacle := _obstacle(admin, names):
        if time.monotonic() >= deadline:
            raise Unavailable(f"no split was started within {timeout_s:g} s: {obstacle}")
        if time.monotonic() >= report_at:
            admin.reporter.step(f"waiting: {obstacle}")
            report_at = time.monotonic() + _PROGRESS_INTERVAL_S
        time.sleep(2 * PAUSE_S)


def _obstacle(admin: Admin, names: Sequence[str]) -> str:
    try:
        status = admin.leader_status()
    except RaftkvError as error:
        return str(error)
    nodes = {node.name: node for node in status.nodes if node.membership == "standby"}
    for name in names:
        if (node := nodes.get(name)) is None:
            return f"{name} is not a standby"
        if node.role == "not_admitted":
            command = admin.reporter.hint(
                Hint.MEMBER_REPLACE, name, group=status.shards.group if status.shards else None
            )
            return f"{name} has lost its data; run `{command}`"
        if not node.is_trusted:
            return f"{name} is {'unreachable' if node.role == 'unreachable' else 'repairing its data'}"
        if not node.applied or (node.lag or 0) > MAX_CAUGHT_UP_LAG:
            return f"{name} is catching up, and lags by {node.lag or 0:,} entries"
    return ""


def staying_members(admin: Admin, names: Sequence[str]) -> Admin:
    """Return the members of the group at `admin` other than `names`."""
    return admin.at_members(admin.leader_status(), without=names)


@changing()
def run_split(admin: Admin, names: Sequence[str], slots: range, pause_s: float) -> None:
    """Pass `slots` from the group at `admin` to its standbys `names`, and wait until they serve.

    Raises:
        Unavailable, ReplyError: The split was refused or aborted.
        Uncertain: Its outcome is not known.
    """
    admin, numbers = staying_members(admin, names), (slots[0], slots[-1], round(1000 * pause_s))
    try:
        reply = ask_leader(admin, "SPLIT", *map(str, numbers), *names, timeout_s=STEP_TIMEOUT_S)
    except KeyboardInterrupt as error:
        raise Uncertain("the command was interrupted; if the split has started, the groups will end it") from error
    child = reply.decode(errors="replace") if isinstance(reply, bytes) else ""
    admin.reporter.step(f"writes are paused; group {child} is forming")
    follow_split(admin, child, names, slots, pause_s)


def follow_split(admin: Admin, child: str, names: Sequence[str], slots: range, pause_s: float) -> None:
    """Wait until the split that creates `child` has ended. The nodes of `admin` stay in the parent.

    Raises like `run_split`.
    """
    outcome = await_outcome(admin, "the split to be decided", lambda: _outcome(admin, child), pause_s + STEP_TIMEOUT_S)
    if outcome == "aborted":
        raise Unavailable(
            f"the split was aborted, because the new group was not ready within {pause_s:g} s. No slots have moved, "
            f"nothing is lost, and writes continue. The logs of {', '.join(names)} show the cause. These nodes are no "
            "longer members: stop them, empty their data directories, start them again with --join and --standby, and "
            "repeat the split, with a longer --pause if they were slow"
        )
    admin.reporter.step(f"writes continue; the slots {slots[0]}-{slots[-1]} belong to group {child}")
    await_outcome(admin, f"group {child} to serve (keep its nodes running)", lambda: _outcome(admin, child) == "opened")
    with suppress(Uncertain):  # the split is complete all the same
        await_outcome(
            admin, "the standbys to leave", lambda: all(one.name not in names for one in admin.leader_status().nodes)
        )
    admin.reporter.step(f"done; group {child} serves")


def _outcome(admin: Admin, child: str) -> str | None:
    state = state_of(admin).state
    if state.split_of(child) is not None:
        return "released" if child in state.unopened_children else "opened"
    is_over = state.phase is Phase.OPEN and state.attempt is not None and state.attempt.split.child == child
    return "aborted" if is_over else None
