"""Claims whose cost does not depend on the number of queues and task names (`kv.coordination.task_profiles`)::

RAFTKV.TASK.SERVE lease numqueues queue ... name ...     the id of the profile that the lease now serves
RAFTKV.TASK.TAKE lease count profile                     as RAFTKV.TASK.CLAIM with that profile's queues and names
RAFTKV.TASK.BTAKE timeout_ms lease count profile         as RAFTKV.TASK.BCLAIM
RAFTKV.TASK.BACKLOG [queue ...]                          [[queue, name, queued tasks, 1 if in a profile else 0] ...]
"""

from collections.abc import Sequence
from typing import Annotated, ClassVar, Final

from msgspec import Meta

from raftkv.kv.command import Command, Read, Trait, Write
from raftkv.kv.commands.blocking import Blocking
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.leases import lease_id
from raftkv.kv.commands.local_wait import Natural, bounded, number
from raftkv.kv.commands.tasks import MAX_CLAIM, claim, parse_queues_and_names
from raftkv.kv.coordination import task_lanes, task_namespaces, task_profiles, tasks
from raftkv.kv.coordination.task_records import MAX_NAME_BYTES, Name
from raftkv.kv.key_access import KeyQuery, Keys, every_key
from raftkv.kv.replies import Reply, fail
from raftkv.kv.state.keyspace import ROW_STEPS, Changes, Keyspace

FAMILY: Final = Family(COORDINATION)


MAX_NAMES: Final = 10_000
"""The limit on the queues of a profile, and on its task names."""

Names = Annotated[tuple[Name, ...], Meta(max_length=MAX_NAMES)]


class ServeTasks(Write, frozen=True, array_like=True, gc=False, tag=604):
    """RAFTKV.TASK.SERVE."""

    since_version: ClassVar[int] = 3
    grows = False

    lease: Natural
    queues: Names
    names: Names

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(len(self.queues) + len(self.names))
        return task_profiles.serve(changes, self.lease, self.queues, self.names)

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(queue, access) for queue in self.queues]


class TakeTasks(Write, frozen=True, array_like=True, gc=False, tag=605):
    """RAFTKV.TASK.TAKE."""

    since_version: ClassVar[int] = 3
    grows = False

    lease: Natural
    count: Annotated[int, Meta(ge=1, le=MAX_CLAIM)]
    profile: Annotated[bytes, Meta(max_length=task_profiles.ID_BYTES)]

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(2)
        task_profiles.require(changes, self.lease, self.profile)
        return claim(changes, self.lease, [task_profiles.lane_of(self.profile)], self.count)


class BlockingTake(Blocking, frozen=True, array_like=True, gc=False, tag=606):
    """One attempt of RAFTKV.TASK.BTAKE."""

    since_version: ClassVar[int] = 3
    of: ClassVar[int] = 0
    grows = False

    claim: TakeTasks

    @property
    def sources(self) -> tuple[bytes, ...]:
        return (task_lanes.lane_signal(task_profiles.lane_of(self.claim.profile)),)

    def apply(self, changes: Changes) -> Reply:
        return self.claim.apply(changes)


class TaskBacklog(Read, frozen=True, array_like=True, gc=False, tag=607):
    """RAFTKV.TASK.BACKLOG."""

    since_version: ClassVar[int] = 4

    queues: Names

    def read(self, keys: Keyspace) -> Reply:
        found: list[Reply] = []
        visible = task_namespaces.visible(keys)
        for queue in self.queues or (each for each, _ in tasks.counts(keys, visible)):
            keys.spend(ROW_STEPS)
            by_name: dict[bytes, tuple[int, bool]] = {}
            for namespace in visible:
                for name, levels in task_lanes.in_queue(keys, namespace, queue):
                    keys.spend(2 * ROW_STEPS)
                    count, served = by_name.get(name) or (0, task_profiles.is_served(keys, namespace, queue, name))
                    by_name[name] = count + sum(level.count for level in levels), served
            found += ([queue, name, count, int(served)] for name, (count, served) in by_name.items())
        return found

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(queue, access) for queue in self.queues] or [every_key(access)]


def _parse_backlog(args: Sequence[bytes]) -> Command:
    if len(args) > 1 + MAX_NAMES or not all(args):
        fail(f"give at most {MAX_NAMES} queues, and no empty name")
    return TaskBacklog(tuple(bounded(queue, "a queue", MAX_NAME_BYTES) for queue in args[1:]))


FAMILY.declare("raftkv.task.backlog", -1, "readonly", _parse_backlog, "Count the queued tasks by queue and name")


def _parse_serve(args: Sequence[bytes]) -> Command:
    queues, names = parse_queues_and_names(args[2:])
    if max(len(queues), len(names)) > MAX_NAMES:
        fail(f"a profile has at most {MAX_NAMES} queues and {MAX_NAMES} task names")
    return ServeTasks(lease_id(args[1]), queues, names)


FAMILY.declare("raftkv.task.serve", -5, "write", _parse_serve, "Name the queues and tasks that a lease serves")


def _queues_of_profile(query: KeyQuery) -> list[Keys]:
    queues = None if query.owners is None else query.owners.queues_of(query.request[-1])
    return [every_key(query.access)] if queues is None else [Keys(queue, query.access) for queue in queues]


def _parse_take(args: Sequence[bytes]) -> TakeTasks:
    profile = bounded(args[3], "the profile", task_profiles.ID_BYTES)
    return TakeTasks(lease_id(args[1]), number(args[2], "the count", 1, MAX_CLAIM), profile)


FAMILY.declare(
    "raftkv.task.take",
    4,
    "write",
    _parse_take,
    "Start attempts of the tasks that a lease serves",
    find_keys=_queues_of_profile,
    traits=Trait.RETURNS_VALUES,
)


def _parse_blocking_take(args: Sequence[bytes]) -> Command:
    return BlockingTake(number(args[1], "the timeout in milliseconds"), False, _parse_take(args[1:]))


FAMILY.declare(
    "raftkv.task.btake",
    5,
    "write blocking",
    _parse_blocking_take,
    "Take tasks, or wait until there is one",
    find_keys=_queues_of_profile,
)
