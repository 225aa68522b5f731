"""Resubmits the commands that the state machine deferred because their entry was full (`kv.apply.deferral`).

Deferred commands return to the front of the write queue, in order. The node then waits for its window to empty and
keeps one session batch in flight at a time, so that nothing overtakes them. That batch is about twice as large as what
last fitted, and doubles until it has its usual size. So a long pipeline of expensive commands is not written to the log
again for every one of them.

The connection whose command filled the entry goes to the back of the queue. Each connection keeps its own order, and
none waits for the whole of another's pipeline.
"""

from collections import deque
from collections.abc import Container, Iterable
from itertools import accumulate, takewhile
from typing import Final

from raftkv.kv.command import Command
from raftkv.node.router.write_run import WriteRun

_MIN_COMMANDS: Final = 16


class Resubmission:
    """The state of a node that is recovering from a deferral.

    Args:
        usual_commands: the usual limit on the commands of a session batch.
    """

    def __init__(self, usual_commands: int) -> None:
        self._usual_commands = usual_commands
        self.max_commands = usual_commands
        """The limit on the commands of the next session batch."""
        self.active = False
        """Whether only one session batch may be in flight."""
        self._returned: set[WriteRun] = set()
        self._expensive_sender: int | None = None

    def deferred(self, applied: list[WriteRun], returned: list[WriteRun], queue: Iterable[WriteRun]) -> int:
        """Note that a session batch was split into runs that were `applied` and runs that are `returned` to `queue`.

        Returns:
            How many runs of the queue stay in front of them: those returned by earlier session batches.
        """
        if not self._returned:
            self.max_commands = min(max(2 * sum(run.count for run in applied), _MIN_COMMANDS), self._usual_commands)
            self._expensive_sender = applied[-1].sender if applied else None
        self.active = True
        earlier = sum(1 for _ in takewhile(self._returned.__contains__, queue))
        self._returned.update(returned)
        return earlier

    def lift_limit(self) -> None:
        """Allow a session batch of the usual size, because the cause of the deferral will not be sent again."""
        self.max_commands = self._usual_commands

    def fitted(self) -> None:
        """Note that a whole session batch was applied, and double the limit."""
        self.max_commands = min(2 * self.max_commands, self._usual_commands)
        self.active = self.max_commands < self._usual_commands

    def reorder(self, runs: deque[WriteRun], commands: list[Command], sizes: list[int]) -> None:
        """Prepare the queue, in place, for the next session batch. Nothing is in flight."""
        sender, self._expensive_sender = self._expensive_sender, None
        self._returned.clear()
        if sender is not None:
            move_to_back({run for run in runs if run.sender == sender}, runs, commands, sizes)


def move_to_back(moved: Container[WriteRun], runs: deque[WriteRun], commands: list[Command], sizes: list[int]) -> None:
    """Put the `moved` runs of a queue after the others, in place. Both kinds keep their order."""
    ends = accumulate(run.count for run in runs)
    parts = [
        (run, commands[end - run.count : end], sizes[end - run.count : end])
        for run, end in zip(runs, ends, strict=True)
    ]
    parts.sort(key=lambda part: part[0] in moved)
    runs.clear()
    runs.extend(run for run, _, _ in parts)
    commands[:] = [command for _, some, _ in parts for command in some]
    sizes[:] = [size for _, _, some in parts for size in some]
