"""The command with which a worker declares its tasks and their schedules.

::

    RAFTKV.TASK.DECLARE after queue name schedule [queue name schedule ...]
        [the next after or nil, {schedule: unix_ms of its return}]; an empty schedule stands for none
"""

from collections.abc import Sequence
from typing import ClassVar, Final

from raftkv.kv.command import Command, Write
from raftkv.kv.commands.declaration import COORDINATION, Family
from raftkv.kv.commands.local_wait import bounded
from raftkv.kv.coordination import schedules
from raftkv.kv.coordination.schedules import Declaration
from raftkv.kv.coordination.task_records import MAX_NAME_BYTES
from raftkv.kv.key_access import Keys
from raftkv.kv.replies import Reply, fail
from raftkv.kv.state.keyspace import Changes

FAMILY: Final = Family(COORDINATION)


class DeclareSchedules(Write, frozen=True, array_like=True, gc=False, tag=630):
    """RAFTKV.TASK.DECLARE."""

    since_version: ClassVar[int] = 3
    grows = False

    after: bytes
    declarations: tuple[Declaration, ...]

    def apply(self, changes: Changes) -> Reply:
        changes.budget.step(len(self.declarations))
        after, returned = schedules.declare(changes, self.declarations, self.after)
        return [after, dict[Reply, Reply](returned.items())]

    def named_keys(self, access: int) -> list[Keys]:
        return [Keys(queue, access) for queue in dict.fromkeys(each.queue for each in self.declarations)]


def _parse_declare(args: Sequence[bytes]) -> Command:
    after, *names = (bounded(word, "a name", MAX_NAME_BYTES) for word in args[1:])
    if len(names) % 3:
        fail("each declaration is a queue, a task name and a schedule")
    return DeclareSchedules(after, tuple(map(Declaration, names[::3], names[1::3], names[2::3], strict=False)))


FAMILY.declare(
    "raftkv.task.declare",
    -5,
    "write",
    _parse_declare,
    "Declare a worker's schedules, and forget removed ones",
    key_flags="RW update",
)
