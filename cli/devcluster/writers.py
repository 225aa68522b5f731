"""Background writers that record exactly which writes were acknowledged, for `raftkv demo` and `raftkv chaos`.

Each writer is a thread with one connection. It writes one unique key at a time, and retries on the next node until the
write is acknowledged. Writing the same value twice is harmless, so a retry is safe whatever happened to the earlier
attempt.
"""

import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from types import TracebackType

from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.polling import wait_until

TIMEOUT_SECONDS = 20.0
"""How long a writer retries one key before it gives up, which fails the run."""


class Writer:
    """One writing client. Every key in `acknowledged` must remain in the cluster."""

    def __init__(self, number: int, addresses: list[str]) -> None:
        self.number = number
        self.acknowledged: dict[str, str] = {}
        self.times: list[float] = []
        self.retries = 0
        self.failure: str | None = None
        self.idle = False
        self.ended = False
        """Set to make the writer abandon its current write."""
        self._addresses = addresses
        self._next_address = number
        self._connection: DirectConnection | None = None

    def write_one(self) -> None:
        """Write the next key, retrying until it is acknowledged or `ended` is set. Set `failure` on timeout."""
        sequence, reason = len(self.acknowledged), "none"
        key, value = f"demo:{self.number}:{sequence}", f"value {sequence} of writer {self.number}"
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            if self.ended:
                return
            try:
                answer = self._connected().call("SET", key, value)
            except (Unreachable, ReplyError) as error:
                reason = str(error)
                self.retries += 1
                self.close()
                time.sleep(0.01)
                continue
            if answer == b"OK":
                self.acknowledged[key] = value
                self.times.append(time.monotonic())
            else:
                self.failure = f"SET was answered with {answer!r}"
            return
        self.failure = f"a write was not acknowledged within {TIMEOUT_SECONDS:g} s; last error: {reason}"

    def _connected(self) -> DirectConnection:
        if self._connection is None:
            address = self._addresses[self._next_address % len(self._addresses)]
            self._next_address += 1
            self._connection = DirectConnection(address, timeout_s=TIMEOUT_SECONDS)
        return self._connection

    def close(self) -> None:
        """Close the connection."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None


class Writers:
    """Several writer threads. As a context manager, it starts them on entry and stops them on exit.

    Args:
        addresses: The client addresses of the nodes, over which the writers are spread.
        count: The number of writers.
    """

    def __init__(self, addresses: list[str], count: int) -> None:
        self.writers = [Writer(number, addresses) for number in range(count)]
        self._may_write = threading.Event()
        self._end = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=(writer,), daemon=True) for writer in self.writers]

    def __enter__(self) -> Writers:
        self._may_write.set()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._end.set()
        for writer in self.writers:
            writer.ended = True
        self._may_write.set()
        for thread in self._threads:
            thread.join(TIMEOUT_SECONDS)

    def _run(self, writer: Writer) -> None:
        while not self._end.is_set() and writer.failure is None:
            writer.idle = not self._may_write.is_set()
            if self._may_write.wait(1.0) and not self._end.is_set():
                writer.idle = False
                writer.write_one()
        writer.idle = True
        writer.close()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Pause the writers. No write is in flight inside the block."""
        self._may_write.clear()
        wait_until("the writers to pause", lambda: all(writer.idle for writer in self.writers), TIMEOUT_SECONDS * 2)
        yield
        self._may_write.set()

    def acknowledged(self) -> dict[str, str]:
        """Return every acknowledged key with its value."""
        return {key: value for writer in self.writers for key, value in writer.acknowledged.copy().items()}

    def count(self) -> int:
        """Return the number of acknowledged writes."""
        return sum(len(writer.times) for writer in self.writers)

    def failures(self) -> list[str]:
        """Return the reasons why writers gave up."""
        return [f"writer {writer.number}: {writer.failure}" for writer in self.writers if writer.failure is not None]

    def longest_gap_ms(self, since: float) -> float:
        """Return the longest gap between acknowledged writes, starting from the last one before the monotonic time
        `since`."""
        times = sorted(moment for writer in self.writers for moment in writer.times.copy())
        before = [moment for moment in times if moment <= since][-1:]
        after = [moment for moment in times if moment > since]
        window = before + after
        return max((later - earlier) * 1000 for earlier, later in pairwise(window))
