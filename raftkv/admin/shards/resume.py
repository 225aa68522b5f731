"""Gathers the states of all groups, and carries out a plan of `raftkv.node.shards.resume`."""

from collections.abc import Mapping
from contextlib import suppress

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.shards.groups import NODE_TIMEOUT_S, naming_group
from raftkv.admin.shards.steps import enable_sharding, state_of, take_step
from raftkv.client.direct import Unreachable
from raftkv.errors import InvalidRequest, RaftkvError, Unavailable, Uncertain
from raftkv.kv.shards.state import Group, Phase
from raftkv.node.shards.former_members import present_members
from raftkv.node.shards.resume import GroupState, ResumePlan, groups_known_to
from raftkv.support.slots import HOME


class Resumption:
    """Holds the `states` of the groups at `admin`, and of all others that answer at their last known addresses."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin
        self.states: dict[str, GroupState] = {}
        self._addresses: dict[str, str] = {}
        admin.status()  # fails with the usual hints
        asked = admin.addresses
        for address in asked:
            if (found := self._ask(address)) is not None:
                self._add(address, found)
        while hint := next((one for one in self._hints() if one[0] not in asked), None):
            address, name, family = hint
            asked.append(address)
            found = self._ask(address)  # another group or cluster may have that address now
            if found is not None and found.state.group == name and found.state.family in (family, b""):
                self._add(address, found)

    def _ask(self, address: str) -> GroupState | None:
        admin = self._admin.at(address)
        with suppress(Unreachable):
            shards = admin.status(timeout_s=NODE_TIMEOUT_S).shards
            try:
                return state_of(admin)
            except (Unavailable, Unreachable) as error:
                name = shards.group if shards else HOME
                raise Unavailable(
                    f"no leader of group {name} answers; start its other nodes, or see `raftkv recover --help`. If it "
                    f"never got its slots, stop its nodes for good and give --without {name}"
                ) from error
        return None

    def _add(self, address: str, found: GroupState) -> None:
        name = found.state.group
        before, at = self.states.setdefault(name, found), self._addresses.setdefault(name, address)
        if {one.incarnation for one in before.record.members}.isdisjoint(
            one.incarnation for one in found.record.members
        ):
            raise InvalidRequest(f"{at} and {address} are separate copies of group {name}; stop the nodes of one")

    def _hints(self) -> list[tuple[str, str, bytes]]:
        """Return the address, group and family of each known node of the missing groups."""
        return [
            (member.client, name, one.state.family)
            for one in self.states.values()
            for name, group in groups_known_to(one.state).items()
            for member in group.members
            if name not in self.states and member.client
        ]

    def carry_out(self, plan: ResumePlan) -> None:
        """Take the steps of `plan`. Raises `Uncertain` if that stops halfway."""
        at = {name: self._admin.at(address) for name, address in self._addresses.items()}
        name, step = "", msgspec.json.encode(plan.step).decode()
        try:
            for name in plan.suspend:
                if self.states[name].stored is None:
                    enable_sharding(at[name])
                take_step(at[name], "SUSPEND", until=lambda now: now.state.suspended)
            for name in plan.retire:
                take_step(at[name], "RETIRE", until=lambda now: now.state.phase is Phase.RETIRED)
                self._admin.reporter.step(
                    f"group {name} never got its slots, and stops; empty its nodes' data directories"
                )
            for name in plan.resume:
                take_step(at[name], "RESUME", step, until=lambda now: not now.state.suspended)
                self._admin.reporter.step(f"group {name} has resumed")
        except (RaftkvError, KeyboardInterrupt) as error:
            reason = str(error) or "the command was interrupted"
            raise Uncertain(f"group {name}: {reason}. It is safe to run this command again") from error

    def introduce(self, plan: ResumePlan) -> bool:
        """Send each group the addresses of the others, if it has outdated ones. Return whether any had.

        The groups that `plan` changes are left out. They get all addresses, and then report their own.
        """
        serving = {
            name: one
            for name, one in self.states.items()
            if name not in (*plan.resume, *plan.retire) and one.state.slots
        }
        outdated = {name: _outdated(one, serving) for name, one in serving.items()}
        for name, records in outdated.items():
            if records:
                admin, text = self._admin.at(self._addresses[name]), msgspec.json.encode(records).decode()
                with naming_group(name):
                    take_step(admin, "MEET", text, until=lambda now: not _outdated(now, serving))
                self._admin.reporter.step(
                    f"group {name} has the new addresses of {', '.join(one.name for one in records)}"
                )
        return any(outdated.values())


def _outdated(viewer: GroupState, groups: Mapping[str, GroupState]) -> list[Group]:
    """Return the records of `groups` that are newer than those which `viewer` has stored, and have other addresses."""
    pairs = ((old, groups[old.name].record) for old in viewer.state.groups if old.name in groups)
    return [new for old, new in pairs if new.recency >= old.recency and _peers(new) != _peers(old)]


def _peers(group: Group) -> set[str]:
    return {member.peer for member in present_members(group)}
