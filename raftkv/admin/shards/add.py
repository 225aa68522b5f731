"""`raftkv shard add`: takes running nodes to a new group, with the steps that an operator could also take one by one.

It stores nothing. Each step is skipped if the cluster shows its effect, so a second run continues an interrupted one.
"""

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from raftkv.admin.cluster import Admin
from raftkv.admin.reporter import Hint
from raftkv.admin.shards.groups import FoundGroup, at_group, group_named, groups_or_whole, require_serving
from raftkv.admin.shards.plan import Hazard, Plan, hazards_of
from raftkv.admin.shards.split import await_standbys, divide, follow_split, run_split, staying_members
from raftkv.admin.shards.steps import PAUSE_S, STEP_TIMEOUT_S, await_outcome, enable_sharding
from raftkv.admin.shards.usage import NEGLIGIBLE_BYTES, Usage, measure
from raftkv.client.direct import Unreachable
from raftkv.codec.status import NodeStatus
from raftkv.errors import InvalidRequest, ReplyError, Unavailable, Uncertain
from raftkv.support.slots import HOME

JOIN_TIMEOUT_S: Final = 15.0
"""How long to wait for nodes that have just been started."""
_ATTEMPT_S: Final = 2.0
"""How long to wait for a membership change before checking whether it must be requested again."""


class Addition:
    """Adds the nodes `names` as a group to the cluster at `admin`. It goes on despite the hazards in `ignored`."""

    def __init__(
        self, admin: Admin, names: Sequence[str], pause_s: float, timeout_s: float, ignored: Collection[str]
    ) -> None:
        self._admin = admin
        self._reporter = admin.reporter
        self._names = names
        self._pause_s = pause_s
        self._timeout_s = timeout_s
        self._ignored = ignored
        self._groups = groups_or_whole(admin)

    def finish_earlier_run(self) -> bool:
        """Return whether a split has taken the nodes already. If it is still in progress, wait for its end."""
        for group in self._groups:
            split = group.status.shards.split if group.status and group.status.shards else None
            if split is None or set(split.nodes) != set(self._names):
                continue
            if split.child != group.name and split.outcome in ("pending", "released"):
                self._reporter.step(f"the split to group {split.child} has begun already")
                admin = staying_members(at_group(self._admin, group), self._names)
                slots = range(split.first, split.last + 1)
                follow_split(admin, split.child, self._names, slots, self._pause_s)
                return True
        if any(self._members_in(group) and not self._is_formed(group) for group in self._groups):
            return False  # names are unique only within a group
        if formed := [group for group in self._groups if self._is_formed(group)]:
            self._reporter.step(f"done; {' '.join(self._names)} already form {formed[0].title}")
        return bool(formed)

    def _is_formed(self, group: FoundGroup) -> bool:
        """Return whether the nodes are those of `group`, and a split has created it."""
        if group.status is None or (shards := group.status.shards) is None or group.name == HOME:
            return False
        initial_members = shards.split.nodes if shards.split and shards.split.child == group.name else []
        return {*self._names} in ({*initial_members}, {*group.status.voters}) and {*self._names} <= {*group.nodes}

    def _members_in(self, group: FoundGroup) -> list[NodeStatus]:
        """Return the named nodes that `group` lists, except those that its last split has taken."""
        if group.status is None:
            return []
        nodes = [node for node in group.status.nodes if node.name in self._names]
        shards = group.status.shards
        if shards is None:
            return nodes
        listed = {node.name for entry in shards.groups if entry.name == group.name for node in entry.nodes}
        return [node for node in nodes if node.name in listed]

    # Planning.

    def plan(self, name: str | None, slots: range | None) -> Plan:
        """Plan to split the group `name`, or else the largest. Show the plan, and then `review` it."""
        nodes = self._await_nodes()
        candidates = self._groups if name is None else [group_named(self._groups, name)]
        if name is None:  # an interrupted run has chosen already
            candidates = [group for group in candidates if self._is_destination(group)] or candidates
        require_serving(candidates, "no group was added")
        usages = {group.name: measure(self._admin, group) for group in candidates}
        sizes = {group: usage.bytes_in() for group, usage in usages.items() if isinstance(usage, Usage)}
        unmeasured = usages.keys() - sizes.keys()
        if unmeasured and len(candidates) > 1:
            unknown = min(unmeasured)
            raise Unavailable(f"group {unknown} was not measured: {usages[unknown]}; choose a group with --group")
        parent = max(candidates, key=lambda group: (_weight(sizes.get(group.name, 0)), group.last - group.first))
        usage, owned = usages[parent.name], range(parent.first, parent.last + 1)
        kept, moved = divide(parent, slots or (usage.half_of(owned) if isinstance(usage, Usage) else None))
        plan = Plan(parent, nodes, kept, moved, usage)
        for member in parent.status.nodes if parent.status else ():
            if _clashes(member, nodes):
                raise InvalidRequest(
                    f"group {parent.name} has another node named {member.name}; give the new one another name"
                )
        return plan

    def review(self, plan: Plan) -> None:
        """Report what precedes the split, and its hazards. Raises `InvalidRequest` if it would do harm."""
        self._report_preparation(plan)
        self._check(hazards_of(plan, self._admin))

    def _await_nodes(self) -> list[NodeStatus]:
        deadline = time.monotonic() + min(JOIN_TIMEOUT_S, self._timeout_s)
        while missing := [name for name in self._names if self._running(name) is None]:
            if time.monotonic() >= deadline:
                problems = "".join(f" ({group.problem})" for group in self._groups if group.status is None)
                raise InvalidRequest(
                    f"no group has the running members {' '.join(missing)}{problems}; start each with `raftkv node "
                    "--join PEER`, where PEER is the peer address of any member"
                )
            time.sleep(5 * PAUSE_S)
            self._groups = groups_or_whole(self._admin)
        nodes = [node for node in map(self._running, self._names) if node is not None]
        for group in self._groups:
            if group.status and {*group.status.voters} <= {node.name for node in _among(group, nodes)}:
                raise InvalidRequest(f"group {group.name} would be left without voters; name only new nodes")
        return nodes

    def _running(self, name: str) -> NodeStatus | None:
        """Return the running member `name`. Of several, return the one that has no vote."""
        found = [node for group in self._groups for node in self._members_in(group) if node.name == name]
        found = [node for node in found if node.role != "unreachable"]
        if len({node.peer for node in found}) > 1:
            non_voters = [node for node in found if not _votes(node)]
            if len(non_voters) != 1:
                raise InvalidRequest(f"several groups have a member {name}; start the new node under another name")
            found = non_voters
        if found and found[0].role == "not_admitted":
            group = next(group for group in self._groups if _among(group, found))
            command = self._reporter.hint(
                Hint.MEMBER_REPLACE, name, group=group.name if len(self._groups) > 1 else None
            )
            raise InvalidRequest(f"{name} has lost its data; run `{command}`")
        return found[0] if found else None

    def _is_destination(self, group: FoundGroup) -> bool:
        """Return whether one of the nodes has moved to `group`, and is still listed by the group that it has left."""
        gone = {node.peer for other in self._groups for node in self._members_in(other) if node.role == "unreachable"}
        return any(node.peer in gone and node.role != "unreachable" for node in self._members_in(group))

    def _report_preparation(self, plan: Plan) -> None:
        for group in self._groups:
            if group.name != plan.parent.name and (names := [node.name for node in _among(group, plan.nodes)]):
                voters = [name for name in group.status.voters if name not in names] if group.status else []
                self._reporter.step(
                    f"Group {group.name} first gives up {' '.join(names)}, and keeps the voters {' '.join(voters)}. A node "
                    f"that leaves deletes its copy of the data, and copies that of group {plan.parent.name}."
                )

    def _check(self, hazards: Sequence[Hazard]) -> None:
        for hazard in hazards:
            if not hazard.name or hazard.name in self._ignored:
                self._reporter.step(f"{'warning' if hazard.name else 'note'}: {hazard.text}")
        if stops := [hazard for hazard in hazards if hazard.name and hazard.name not in self._ignored]:
            options = " ".join(dict.fromkeys(f"--ignore-{hazard.name}" for hazard in stops))
            causes = "".join(f"- {hazard.text}\n" for hazard in stops)
            raise InvalidRequest(
                f"no group was added, because a split cannot be undone:\n{causes}"
                f"Correct this and run the command again, or give {options}"
            )

    # Carrying out the plan.

    def carry_out(self, plan: Plan) -> None:
        """Take the steps that remain. Raises like `run_split`."""
        try:
            admin = self._prepare(plan)
        except KeyboardInterrupt as error:
            raise Uncertain("the command was interrupted before the split; run it again to continue") from error
        run_split(admin, self._names, plan.moved, self._pause_s)

    def _prepare(self, plan: Plan) -> Admin:
        """Make the nodes caught-up standbys of the parent, and return the members that stay in it."""
        admin = staying_members(at_group(self._admin, plan.parent), self._names)
        for group in self._groups:
            if nodes := _among(group, plan.nodes):
                own = staying_members(at_group(self._admin, group), [node.name for node in nodes])
                self._change(own, "demote", nodes)
                if group.name != plan.parent.name:
                    self._move(nodes, plan.parent.name, admin)
                    self._change(own, "remove", nodes)
        await_standbys(admin, self._names, self._timeout_s)
        # Clients may have connected, and a disk may have filled up, while the nodes were catching up.
        status = admin.leader_status()
        plan = replace(plan, parent=replace(plan.parent, status=status), nodes=[*map(status.node, self._names)])
        self._check(
            [hazard for hazard in hazards_of(plan, self._admin) if hazard.name and hazard.name not in self._ignored]
        )
        if status.shards is None:
            enable_sharding(admin)
            self._reporter.step("sharding is enabled")
        return admin

    def _change(self, admin: Admin, verb: str, nodes: Sequence[NodeStatus]) -> None:
        """Demote or remove those of `nodes` that need it. Retry through elections and other changes."""
        deadline, peers = time.monotonic() + STEP_TIMEOUT_S, {node.peer for node in nodes}
        reason = "the change is still in progress"
        while time.monotonic() < deadline:
            try:
                status = admin.leader_status()
                pending = [node for node in status.nodes if node.peer in peers]
                if verb == "demote":
                    pending = [node for node in pending if node.membership != "standby"]
                if not status.changing:
                    if pending:
                        admin.change_members(status, [(verb, node.name) for node in pending], timeout_s=_ATTEMPT_S)
                    return
            except Uncertain:
                pass  # the next status shows what remains
            except (ReplyError, Unavailable, Unreachable) as error:  # another change or an election may be running
                if isinstance(error, ReplyError) and error.code != "CLUSTERDOWN":
                    raise
                reason = str(error)
            time.sleep(PAUSE_S)
        names = " ".join(node.name for node in nodes)
        raise Uncertain(f"could not {verb} {names} within {STEP_TIMEOUT_S:g} s: {reason}; run the command again")

    def _move(self, nodes: Sequence[NodeStatus], group: str, admin: Admin) -> None:
        """Have the standbys `nodes` join `group`, which is at `admin`."""
        self._reporter.step(f"moving {' '.join(node.name for node in nodes)} to group {group}")
        deadline = time.monotonic() + self._timeout_s
        for node in nodes:
            while all(
                member.peer != node.peer for member in await_outcome(admin, "a leader", admin.leader_status).nodes
            ):
                reason = _ask_to_move(self._admin.at(node.client), group)
                if time.monotonic() >= deadline:
                    raise Unavailable(
                        f"{node.name} has not joined group {group} within {self._timeout_s:g} s: {reason}"
                    )
                time.sleep(2 * PAUSE_S)


def _ask_to_move(admin: Admin, group: str) -> str:
    """Return why the node has not moved yet. It refuses until it has heard of its demotion, and once it has moved."""
    try:
        with suppress(Unreachable, Uncertain):  # it is restarting
            admin.change("RAFTKV.SHARD", "MOVE", group)
    except ReplyError as error:
        if error.code not in ("ERR", "CLUSTERDOWN"):
            raise ReplyError(f"a node cannot move to group {group}: {error}") from error
        return str(error)
    return "see its log"


def _among(group: FoundGroup, nodes: Sequence[NodeStatus]) -> list[NodeStatus]:
    """Return those of `nodes` that `group` lists."""
    listed = {(node.name, node.peer) for node in (group.status.nodes if group.status else ())}
    return [node for node in nodes if (node.name, node.peer) in listed]


def _clashes(member: NodeStatus, nodes: Sequence[NodeStatus]) -> bool:
    return any(node.name == member.name and node.peer != member.peer for node in nodes)


def _votes(node: NodeStatus) -> bool:
    return node.membership == "voter"


def _weight(size_bytes: int) -> int:
    return size_bytes if size_bytes >= NEGLIGIBLE_BYTES else 0
