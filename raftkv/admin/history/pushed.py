"""Finds the steps of a list that an interrupted rewind has made, but not marked in its file.

A step was made if its elements are in the list side by side, wherever later pushes have left them. A list may repeat
itself, so it must also have gained the step's copies of one element (`Push.copies`). The application may push equal
elements too, so the search leaves the list's end only if the interrupted run had begun the step.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from raftkv.admin.history.transactions import checked, read
from raftkv.backup.history.protocol import Push
from raftkv.client.command import AnyCommand

_MIN_STRIDE: Final = 16


class PushedSteps:
    """Examines the unmarked steps of the list `key`, in their order. `send` runs a pipeline."""

    def __init__(self, send: Callable[[Iterable[AnyCommand]], list[Any]], key: bytes) -> None:
        self._send = send
        self._key = key
        self._made = 0
        self._has_ended = False

    def is_made(self, step: Push, *, was_begun: bool) -> bool:
        """Return whether `step` was made. After one that was not, none is."""
        if self._has_ended or not self._shows(step, was_begun):
            self._has_ended = True
            return False
        self._made += 1
        return True

    def _shows(self, step: Push, was_begun: bool) -> bool:
        length = self._read(b"LLEN")
        is_at_end = not self._made and self._from_end(step, 0, len(step.items)) == step.items[::-1]
        # After a power failure, the steps that follow a made one may lack both marks.
        may_follow = self._made > 0 and step.copies == 0
        if not (is_at_end or was_begun or may_follow):
            return False
        self._has_ended = is_at_end  # a later step would be nearer to the end
        if step.copies is None:  # only the growth of the list distinguishes the step from equal elements
            if is_at_end:
                return bool(length != step.length)
            return not self._made and self._is_within(step, length - step.length)
        first = step.items[0]
        gained = len(self._read(b"LPOS", first, b"COUNT", b"0")) - step.copies
        if is_at_end:  # pops at the other end may have taken copies
            return gained != 0 or length < step.length
        return gained >= step.items.count(first) and self._is_within(step, 2 * length)  # the list may be growing

    def _is_within(self, step: Push, depth: int) -> bool:
        """Return whether the elements of `step` are side by side among the `depth` that are nearest to its end."""
        wanted = step.items[::-1]
        stride = max(len(wanted), _MIN_STRIDE)
        for start in range(0, depth, stride):
            page = self._from_end(step, start, min(start + 2 * stride, depth))
            if len(page) < len(wanted):
                break
            starts = (index for index, item in enumerate(page) if item == wanted[0])
            if any(page[index : index + len(wanted)] == wanted for index in starts):
                return True
        return False

    def _from_end(self, step: Push, start: int, stop: int) -> list[bytes]:
        """Return a slice of the list, counted and ordered from the end that `step` pushes onto."""
        if step.left:
            return list(self._read(b"LRANGE", b"%d" % start, b"%d" % (stop - 1)))
        return list(reversed(self._read(b"LRANGE", b"%d" % -stop, b"%d" % (-start - 1))))

    def _read(self, command: bytes, *arguments: bytes) -> Any:
        return checked(self._send([read(command, self._key, *arguments)]))[0]
