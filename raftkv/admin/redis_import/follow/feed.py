"""Collects the names of the source's changed keys, from client tracking or else from keyspace notifications.

Names have no database. No server announces all changes of consumer groups, or the keys of a flush or a SWAPDB.
"""

import threading
import time
from contextlib import suppress
from typing import Final

from raftkv.admin.redis_import.connection import SourceConnection
from raftkv.client.direct import Unreachable
from raftkv.errors import ReplyError

MAX_BYTES: Final = 64 << 20
_NAME_OVERHEAD_BYTES: Final = 100
_PING_INTERVAL_S: Final = 0.02
_PONGS_TO_FLUSH: Final = 3
"""The first may answer an earlier PING. Redis announces at the end of its loop iteration, so possibly after the second."""


class Feed:
    """Reads `connection` in a thread, so that the source never has to buffer much.

    Attributes:
        is_tracking: Whether the source allows client tracking.
        heard: Set by the first announcement.

    Raises:
        ReplyError: The source allows neither tracking nor a subscription.
    """

    def __init__(self, connection: SourceConnection, timeout_s: float) -> None:
        self._connection = connection
        self._timeout_s = timeout_s
        self._condition = threading.Condition()
        self._names: set[bytes] = set()
        self._bytes = 0
        self._pongs = 0
        self._end_reason = ""
        self.heard = threading.Event()
        self.is_tracking = False
        with suppress(ReplyError):
            connection.call("HELLO", 3)
            connection.call("CLIENT", "TRACKING", "ON", "BCAST")
            self.is_tracking = True
        if not self.is_tracking:
            connection.call("PSUBSCRIBE", "__keyevent@*")
        self._thread = threading.Thread(target=self._run, name="raftkv-import-feed", daemon=True)
        self._thread.start()

    def close(self) -> None:
        """End the thread."""
        self._end_reason = "the feed was closed"
        self._thread.join()

    @property
    def is_filling(self) -> bool:
        """Whether the names should be taken soon."""
        return self._bytes > MAX_BYTES // 16

    def take(self) -> set[bytes] | None:
        """Return the names of all keys that changed between the last call and this one; None if they were too many.

        Raises:
            Unreachable: The connection was lost, and with it some names.
        """
        with self._condition:
            wanted = self._pongs + _PONGS_TO_FLUSH
            if not self._condition.wait_for(lambda: self._pongs >= wanted or self._end_reason, self._timeout_s):
                self._end_reason = f"it did not answer within {self._timeout_s:g} s"
            if self._end_reason:
                raise Unreachable(self._end_reason)
            names = None if self._bytes > MAX_BYTES else self._names
            self._names, self._bytes = set(), 0
            return names

    def _run(self) -> None:
        pings, next_ping_s = 0, 0.0
        try:
            while not self._end_reason:
                if pings == self._pongs and time.monotonic() >= next_ping_s:
                    self._connection.send(b"PING")
                    pings, next_ping_s = pings + 1, time.monotonic() + _PING_INTERVAL_S
                messages = self._connection.receive(_PING_INTERVAL_S)
                with self._condition:
                    for message in messages:
                        self._handle(message)
        except Unreachable as error:
            with self._condition:
                self._end_reason = str(error)
                self._condition.notify()

    def _handle(self, message: object) -> None:
        match message:
            case b"PONG" | [b"pong", _]:
                self._pongs += 1
                self._condition.notify()
            case [b"invalidate", list() | None as names]:
                for name in names or ():
                    self._add(name)
            case [b"pmessage", _, _, bytes(name)]:
                self._add(name)
            case _:
                raise Unreachable(f"it answered {str(message)[:200]}")

    def _add(self, name: bytes) -> None:
        if not self._names:
            self.heard.set()
        if self._bytes <= MAX_BYTES and name not in self._names:
            self._names.add(name)
            self._bytes += len(name) + _NAME_OVERHEAD_BYTES
