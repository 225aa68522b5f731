"""The two pipes between a node and its Lua process.

Every `redis.call` is a round trip, so this is the hot path of scripts. Pipes cost a quarter less CPU time than a socket
pair, on which each read also wakes the waiting sender.
"""

import os
import select
from io import FileIO


class Pipes:
    """Close `child_output` once the child has started. `child_input` stays open, so no write can raise SIGPIPE.

    `write` never blocks, and returns None if the pipe is full. Call `read` only after `poll_readable` has found data.
    """

    def __init__(self) -> None:
        self.child_input, self._to_child = _pipe()
        self._from_child, self.child_output = _pipe()
        os.set_blocking(self._to_child.fileno(), False)
        readable, self._writable = select.poll(), select.poll()
        readable.register(self._from_child, select.POLLIN)
        self._writable.register(self._to_child, select.POLLOUT)
        self._writable.register(self._from_child, select.POLLHUP)
        self.write, self.read, self.poll_readable = self._to_child.write, self._from_child.read, readable.poll

    def wait_for_room(self, timeout_ms: int) -> bool:
        """Wait until `write` can proceed, or for `timeout_ms`. Return False if the child has ended."""
        return self._from_child.fileno() not in dict(self._writable.poll(timeout_ms))

    def close(self) -> None:
        """Close all four ends."""
        for end in (self.child_input, self._to_child, self._from_child, self.child_output):
            end.close()


def _pipe() -> tuple[FileIO, FileIO]:
    reading, writing = os.pipe()
    return FileIO(reading, "r"), FileIO(writing, "w")
