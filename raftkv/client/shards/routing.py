"""Sends each command to the group that owns its slot. `perform` is `ClientProtocol.perform` for a cluster that may be sharded.

Invariants:
- A write stays at its group, in its session there, until it has an outcome. Only MOVED takes it to another group. In a
  session that is the logged reply for its sequence number, so no copy of the write was applied or can be.
- The commands of one slot take effect in order. A command for all groups waits for all commands before it.
- The reply to a command for all groups counts only with the map that the same connection reports after it. So a stale
  map or a concurrent split never makes a part look like the whole.
- Each group has the whole timeout for its part of a pipeline, so a group that is down fails only its own commands.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from dataclasses import replace
from functools import partial
from itertools import groupby, islice
from typing import TYPE_CHECKING, Any, Final

from raftkv.client.command import SHORTEST_WAIT_S, AnyCommand, Divisible, about_node
from raftkv.client.options import DEFAULT_VIEW, View
from raftkv.client.protocol import CONNECT_S, ClientProtocol, Close, Effect, Flow, Outcome, Pause, Slot, Via
from raftkv.client.replies import as_is
from raftkv.client.retry import convert_reply
from raftkv.client.shards import division, fan_out
from raftkv.client.shards.branches import branch_of, unless_outdated, via
from raftkv.client.slot_map import ranges_in, status_in
from raftkv.errors import RaftkvError, ReplyError, Unavailable, Uncertain, UnderReplicated
from raftkv.support.slots import HOME, SLOTS

if TYPE_CHECKING:
    from raftkv.codec.status import ShardStatus

CROSS_SLOT: Final = (
    "CROSSSLOT Keys in request don't hash to the same slot, so nothing was applied. In a sharded cluster, give the keys "
    "one hash tag, as in {user1}:name and {user1}:cart, or use a database from 1 to 15. Keys that are written under a "
    "lock or with a task's result need the tag {raftkv}"
)
_SHARDS: Final[AnyCommand] = about_node(as_is, "RAFTKV.SHARDS")
_FOR_ANY_GROUP: Final = frozenset({"ECHO", "PING", "PUBLISH", "TIME"})
_PAUSE_S: Final = 0.05
_NOT_SENT: Final = object()
"""The outcome of a command that must be routed again, because the map changed before there was a connection."""

_Step = Generator[Effect, Outcome, Any]


def perform(
    core: ClientProtocol, slot: Slot, commands: Sequence[AnyCommand], timeout_s: float, view: View = DEFAULT_VIEW
) -> Flow:
    """Like `ClientProtocol.perform`, at whichever groups `commands` need. `slot` belongs to the group of `core`."""
    is_plain = slot.address is not None and not core.map.is_split and core.group == HOME
    for command in commands:
        if slot.may_be_sharded and command.args[0].upper() in fan_out.FIRST_WORDS:
            is_plain = False
    if not is_plain:
        return (yield from Route(core, slot, view).run(commands, timeout_s))
    began_s = core.clock()
    outcomes = yield from core.perform(slot, commands, timeout_s, view)
    if ReplyError not in map(type, outcomes):
        return outcomes
    return (yield from Route(core, slot, view, begun=True).follow(HOME, commands, outcomes, timeout_s, began_s))


def learn_kinds(core: ClientProtocol, slot: Slot, commands: Sequence[AnyCommand], deadline_s: float) -> _Step:
    """Like `ClientProtocol.learn_kinds`, but at the group of the first command, because the others may be down."""
    ranges = core.map.ranges
    owner = core.of_group(group_of(core, commands[0])) if commands else core
    used = slot if owner is core else branch_of(slot, owner)
    flow = unless_outdated(used, owner.learn_kinds(used, commands, deadline_s), lambda: core.map.ranges != ranges)
    reason = yield from (flow if owner is core else via(used, flow))
    return reason if core.map.ranges == ranges else (yield from learn_kinds(core, slot, commands, deadline_s))


def slots_in(core: ClientProtocol, command: AnyCommand) -> set[int]:
    """Return the slots that `command` names, or none if there is only one group."""
    if not core.map.is_split:
        return set()
    from raftkv.client.shards.keys import slots_of

    return slots_of(command.args, core.database)


def group_of(core: ClientProtocol, command: AnyCommand) -> str:
    """Return the group that gets `command` first."""
    slots = slots_in(core, command)
    return _group_for(core, command, min(slots, default=None))


def _group_for(core: ClientProtocol, command: AnyCommand, slot: int | None) -> str:
    if slot is not None:
        return core.map.owner(slot)
    return any_group(core) if core.map.is_split and command.name in _FOR_ANY_GROUP else core.map.default


def any_group(core: ClientProtocol) -> str:
    """Return the default group, or another one if that has failed."""
    names = core.map.default, *core.map.ranges
    return next((name for name in names if not core.of_group(name).has_failed), None) or core.rng.choice(names)


def may_move(outcome: object) -> bool:
    """Return whether `outcome` proves that its command has had no effect, and belongs to another group."""
    return outcome is _NOT_SENT or (isinstance(outcome, ReplyError) and outcome.slot is not None)


class Route:
    """One call on `slot`, which belongs to the group of `core`. `begun` is whether a command has been sent."""

    def __init__(self, core: ClientProtocol, slot: Slot, view: View = DEFAULT_VIEW, *, begun: bool = False) -> None:
        self._core = core
        self._map = core.map
        self._slot = slot
        self._view = view
        self._begun = begun
        self._divides = False
        """Whether a node has shown that the cluster is sharded, although the map has one group."""
        self.last = core, slot
        """The group and the connection that were used last."""

    def run(self, commands: Sequence[AnyCommand], timeout_s: float) -> Flow:
        """Run `commands` and return the result or error of each."""
        outcomes: list[Any] = []
        end_s = self._core.clock() + timeout_s
        if len(commands) > 1 and not self._map.is_split and self._only_reads_all(commands):
            found = yield from self._send(HOME, commands, timeout_s, with_map=True)  # in one round trip
            if not self._map.is_split:
                return found
        for name, run in groupby(commands, lambda command: fan_out.name_of(command, self._core.database)):
            part = [*run]
            if name is None:
                outcomes += yield from self._by_slot(part, end_s - self._core.clock() if outcomes else timeout_s)
                end_s += sum(command.waits_s for command in part)
                continue
            visit = self._scan if name == b"SCAN" else self._read_all if name in fan_out.READS else self._change_all
            for command in part:
                reply = yield from visit(name, replace(command, shape=as_is), end_s)
                outcomes.append(reply if isinstance(reply, RaftkvError) else convert_reply(command, reply))
        return outcomes

    def _only_reads_all(self, commands: Sequence[AnyCommand]) -> bool:
        """Return whether `commands` can be repeated at no cost but time, and some concern all groups."""
        is_harmless = all(one.kind.harmless and not one.waits_s for one in map(self._core.with_kind, commands))
        return is_harmless and any(fan_out.name_of(one, self._core.database) for one in commands)

    # One group.

    def _send(self, group: str, commands: Sequence[AnyCommand], timeout_s: float, *, with_map: bool = False) -> Flow:
        """Run `commands` at `group`, with all retries."""
        core, slot, ranges = self._core.of_group(group), self._slot, self._map.ranges
        if core is not self._core:
            target = core.target(commands, self._view)
            slot = branch_of(slot, core, None if core.policy(commands, self._view) is None else target)
            yield Via(slot, None)
            if target not in (None, slot.address):
                slot.address, slot.target = None, target
                yield Via(slot, Close())
        self.last = core, slot
        flow: _Step = core.perform(slot, commands, timeout_s, self._view, with_map=with_map)
        if slot.address is None:
            flow = unless_outdated(slot, flow, lambda: self._map.ranges != ranges)
        try:
            outcomes: list[Any] | None = yield from (flow if core is self._core else via(slot, flow))
        except ReplyError as error:  # the login was rejected
            if not self._begun:
                raise
            return [error] * len(commands)
        self._begun |= outcomes is not None
        return outcomes or [_NOT_SENT] * len(commands)

    def _by_slot(self, commands: Sequence[AnyCommand], timeout_s: float, hints: Sequence[int | None] = ()) -> Flow:
        """Run each command at its group. `hints` are the slots that nodes have named, for commands that name none."""
        if Divisible not in map(type, commands) or self._core.database or not (self._map.is_split or self._divides):
            return (yield from self._by_group(commands, timeout_s, hints))
        divided = [division.parts_of(command) for command in commands]
        hints = [hint for hint, parts in zip(hints, divided, strict=False) for _ in parts]
        found = iter((yield from self._by_group([part for parts in divided for part in parts], timeout_s, hints)))
        return [
            division.combine(command, parts, [*islice(found, len(parts))])
            for command, parts in zip(commands, divided, strict=True)
        ]

    def _by_group(self, commands: Sequence[AnyCommand], timeout_s: float, hints: Sequence[int | None]) -> Flow:
        """Like `_by_slot`, for commands that are not divided any further."""
        outcomes: list[Any] = [None] * len(commands)
        parts: dict[str, list[int]] = {}
        for position, command in enumerate(commands):
            slots = slots_in(self._core, command)
            slot = min(slots, default=hints[position] if hints else None)
            if len(slots) > 1:
                outcomes[position] = ReplyError(CROSS_SLOT)
            else:
                parts.setdefault(_group_for(self._core, command, slot), []).append(position)
        for group, positions in parts.items():
            part, began_s = [commands[position] for position in positions], self._core.clock()
            found = yield from self._send_unless_stale(group, part, timeout_s)
            found = yield from self.follow(group, part, found, timeout_s, began_s)
            for position, outcome in zip(positions, found, strict=True):
                outcomes[position] = outcome
        return outcomes

    def _send_unless_stale(self, group: str, commands: Sequence[AnyCommand], timeout_s: float) -> Flow:
        """Like `_send`. If the group has failed, first ask another one whether it has been split or has new nodes."""
        core, ranges = self._core.of_group(group), self._map.ranges
        if core.has_failed and self._map.is_split:
            end_s = core.clock() + timeout_s
            other = core.rng.choice([name for name in ranges if name != group])
            yield from self.ask(other, core.clock() + min(timeout_s / 4, CONNECT_S))
            if self._map.ranges != ranges:
                return [_NOT_SENT] * len(commands)
            timeout_s = end_s - core.clock()
        outcomes = yield from self._send(group, commands, timeout_s)
        core.has_failed = isinstance(outcomes[-1], Unavailable | Uncertain)
        return outcomes

    def follow(
        self, group: str, commands: Sequence[AnyCommand], outcomes: list[Any], timeout_s: float, began_s: float
    ) -> Flow:
        """Complete the `outcomes` from `group` by running the commands that have moved at their new groups."""
        if self._core.of_group(group).cluster is None and _NOT_SENT not in outcomes:  # the server is not raftkv
            return outcomes
        clock = self._core.clock
        end_s = min(began_s + sum(command.waits_s for command in commands), clock()) + timeout_s
        moved: dict[int, int | None] = {}
        for position, outcome in enumerate(outcomes):
            if isinstance(outcome, ReplyError) and str(outcome).startswith("CROSSSLOT Keys in request"):
                outcomes[position] = ReplyError(CROSS_SLOT)
                if division.may_run_late(commands, position, self._core.database):
                    self._divides, moved[position] = True, None
            elif may_move(outcome):
                error = yield from self._confirm_move(group, commands[position], outcome, end_s)
                if error is None:
                    moved[position] = outcome.slot if isinstance(outcome, ReplyError) else None
                outcomes[position] = error
        if moved:
            again = [_after_waiting(commands[position], clock() - began_s) for position in moved]
            found = yield from self._by_slot(again, end_s - clock(), [*moved.values()])
            for position, outcome in zip(moved, found, strict=True):
                outcomes[position] = outcome
        return outcomes

    def _confirm_move(self, group: str, command: AnyCommand, reply: object, end_s: float) -> _Step:
        """Update the map until it agrees with a MOVED. Return None if it does, and otherwise the command's error.

        In an unsharded cluster, MOVED is a script's own error. A sharded group does not let a script return it.
        """
        if not isinstance(reply, ReplyError) or reply.slot is None:
            return None
        while self._map.owner(reply.slot) == group:
            status = yield from self.ask(group, end_s)
            if isinstance(status, RaftkvError):
                return Unavailable(f"slot {reply.slot} has moved, and {command.name} did not happen: {status}")
            if self._map.owner(reply.slot) == group:
                if status is None:
                    return reply
                yield Pause(_PAUSE_S)  # this node lags the one that replied
        slots = slots_in(self._core, command)
        return None if reply.slot in slots or not slots else ReplyError(CROSS_SLOT)

    # The map.

    def ask(self, group: str | None, end_s: float) -> Generator[Effect, Outcome, ShardStatus | RaftkvError | None]:
        """Ask a node of `group`, or of the default group, for the map. Return None if the cluster is not sharded."""
        route, reply = Route(self._core, self._slot, begun=self._begun), _NOT_SENT
        while reply is _NOT_SENT:
            [reply] = yield from route._send(group or self._map.default, [_SHARDS], end_s - self._core.clock())
        is_unknown = isinstance(reply, ReplyError) and reply.code in ("ERR", "NOPERM")
        return reply if isinstance(reply, RaftkvError) and not is_unknown else route.last[0].learn_map(reply)

    def status(self, timeout_s: float) -> Generator[Effect, Outcome, ShardStatus | RaftkvError | None]:
        """Like `ask` for the default group, but try the others if that fails, and ask no node that cannot be sharded."""
        core, slot, clock = self._core, self._slot, self._core.clock
        end_s = clock() + timeout_s
        if not self._map.is_split and core.group == HOME:
            connect = core.retry(partial(core.connect, slot), end_s)
            if slot.address is None and (why := (yield from unless_outdated(slot, connect, lambda: core.map.is_split))):
                return Unavailable(f"{why}; no node was reached within {timeout_s:.3g} s")
            if not slot.may_be_sharded:
                return None
        found = yield from self.ask(None, end_s - timeout_s / 2 if self._map.is_split else end_s)
        for group in self._map.ranges:
            if isinstance(found, RaftkvError) and group != self._map.default and clock() < end_s:
                found = yield from self.ask(group, (clock() + end_s) / 2)
        return found

    def groups(self, timeout_s: float) -> Generator[Effect, Outcome, list[str] | RaftkvError | None]:
        """Return the names of all groups, after asking each one that answers; None if the cluster is not sharded."""
        found = yield from self.status(timeout_s)
        if found is None or isinstance(found, RaftkvError):
            return found
        asked = {found.group}
        while group := next((name for name in self._map.ranges if name not in asked), None):
            asked.add(group)
            yield from self.ask(group, self._core.clock() + timeout_s / 2)
        return [*self._map.ranges]

    # All groups.

    def visit(self, group: str, command: AnyCommand, end_s: float) -> _Step:
        """Run `command` at `group`, and learn the map as it was afterwards."""
        [reply] = yield from self._send(group, [command], end_s - self._core.clock(), with_map=True)
        return reply

    def _read_all(self, name: bytes, command: AnyCommand, end_s: float) -> _Step:
        """Combine the replies of all groups. Start again unless each has answered for exactly its range."""
        while True:
            ranges, replies = self._map.ranges, []
            for group in self._core.rng.sample([*ranges], len(ranges)):
                reply = yield from self.visit(group, command, end_s)
                if isinstance(reply, RaftkvError):
                    return reply
                if reply is _NOT_SENT or ranges_in(status_in(self.last[1].map_reply)).get(group) != ranges[group]:
                    break
                replies.append(reply)
            else:
                return fan_out.READS[name](replies) if len(replies) > 1 else replies[0]
            if ranges == self._map.ranges:  # the node has not applied a split yet
                yield Pause(_PAUSE_S)

    def _scan(self, name: bytes, command: AnyCommand, end_s: float) -> _Step:
        """Return one page. The ranges are scanned in order.

        A split leaves the cursor valid for the lower part of its range, because both groups order their keys alike.
        The upper part is then scanned from its start, which may repeat keys, as SCAN allows.
        """
        first, cursor = fan_out.cursor_in(command.args) or (0, 0)
        if first and not self._map.is_split:  # the cursor is invalid, or comes from another client
            yield from self.ask(None, end_s)
        if 0 < first < SLOTS and self._map.is_split:
            command = replace(command, args=(name, b"%d" % cursor, *command.args[2:]))
        else:
            first = 0
        group, reply = "", _NOT_SENT
        while reply is _NOT_SENT or group != self._map.owner(first):
            group = self._map.owner(first)
            reply = yield from self.visit(group, command, end_s)
        match reply:
            case [bytes(place), list(keys)] if place.isdigit():
                first = first if int(place) else self._map.ranges[group].stop % SLOTS
                return [b"%d" % (first << fan_out.CURSOR_BITS | int(place)), keys]
        return reply

    def _change_all(self, name: bytes, command: AnyCommand, end_s: float) -> _Step:
        """Apply `command` in every group. It is not atomic, so begin only if all known groups answer."""
        for known in self._map.ranges if self._map.is_split else ():
            status = yield from self.ask(known, end_s)
            if isinstance(status, RaftkvError):
                reason = f"{name.decode()} needs every group and did not happen; {status}"
                return status if isinstance(status, ReplyError) else Unavailable(reason)
        replies: dict[str, Any] = {}
        while group := next((one for one in self._map.ranges if one not in replies), None):
            reply = yield from self.visit(group, command, end_s)
            if isinstance(reply, RaftkvError) and not (
                isinstance(reply, UnderReplicated) or fan_out.lacks_library(reply)
            ):
                reason = (
                    f"{name.decode()} was applied in {', '.join(replies)} but failed in {group}; repeat it: {reply}"
                )
                return Uncertain(reason) if replies else reply
            if reply is not _NOT_SENT:
                replies[group] = reply
        error = next((reply for reply in replies.values() if isinstance(reply, UnderReplicated)), None)
        return error or fan_out.CHANGES[name]([*replies.values()])

    def refuse_in_transaction(self, commands: Sequence[AnyCommand], end_s: float) -> _Step:
        """Return an error if one of `commands` concerns all groups, and there are several; otherwise None."""
        name = next(filter(None, (fan_out.name_of(command, self._core.database) for command in commands)), None)
        if name is not None and not self._map.is_split and self._core.sessions is not False:
            status = yield from self.status(end_s - self._core.clock())
            if isinstance(status, RaftkvError):
                return status
        if name is None or not self._map.is_split:
            return None
        return ReplyError(f"CROSSSLOT {name.decode()} concerns all groups; send it outside a transaction")


def _after_waiting(command: AnyCommand, waited_s: float) -> AnyCommand:
    """Return `command` with the rest of its blocking timeout."""
    if not command.waits_s:
        return command
    left_s = max(command.waits_s - waited_s, SHORTEST_WAIT_S)
    return replace(command, args=command.args_within(left_s), waits_s=left_s)
