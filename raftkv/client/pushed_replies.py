"""A blocking command that pushes messages before its reply, as RAFTKV.REGISTRY.STREAM does. It is sans-I/O.

The first message is awaited as if it were the reply, so it has the failover of any call. Later ones are only listened
for. If the connection fails then, the command just ends, and the caller starts another.
"""

from typing import Any

from raftkv.client.command import AnyCommand
from raftkv.client.options import View
from raftkv.client.protocol import ClientProtocol, Flow, Listen, Slot
from raftkv.client.retry import REFUSALS
from raftkv.errors import ReplyError


class PushedReplies:
    """The command that is running on `slot`, if any. Its pushes are the arrays that start with `marker`."""

    def __init__(self, core: ClientProtocol, slot: Slot, marker: bytes) -> None:
        self._core = core
        self._slot = slot
        self._marker = marker
        self._overdue_s: float | None = None
        """When the node counts as hung, because the reply has not come. None if no command is running."""

    @property
    def running(self) -> bool:
        """Whether more pushes or the reply are to come."""
        return self._overdue_s is not None and self._slot.address is not None

    def start(self, command: AnyCommand, timeout_s: float, view: View) -> Flow:
        """Send `command`, and return its first push without the marker, or its reply or error."""
        self._overdue_s = None
        [first] = yield from self._core.perform(self._slot, [command], timeout_s, view)
        if not self._is_push(first):
            return [first]
        self._overdue_s = self._core.clock() + command.waits_s + timeout_s / 2
        return [first[1:]]

    def listen(self, wait_s: float) -> Flow:
        """Return what arrives within `wait_s` seconds: pushes without the marker, and the reply unless it is an error."""
        overdue_s = self._overdue_s or 0.0
        answers = yield Listen(self._core.left_s(min(self._core.clock() + wait_s, overdue_s)))
        if not isinstance(answers, list) or (not answers and self._core.clock() >= overdue_s):
            yield from self._core.leave(self._slot)
            return []
        found: list[Any] = []
        for answer in answers:
            if isinstance(answer, list) and self._is_push(answer):
                found.append(answer[1:])
                continue
            self._overdue_s = None
            if not isinstance(answer, ReplyError):
                found.append(answer)
            elif answer.code in REFUSALS:
                yield from self._core.leave(self._slot)
        return found

    def _is_push(self, answer: object) -> bool:
        return isinstance(answer, list) and answer[:1] == [self._marker]
