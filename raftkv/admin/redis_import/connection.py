"""Connects to the source of an import."""

import math
from collections.abc import Sequence
from typing import Any, cast

from raftkv.client.direct import DirectConnection
from raftkv.client.protocol import Broken, Effect, Exchange, Listen
from raftkv.client.replies import encode_request
from raftkv.client.url import Settings


class SourceConnection(DirectConnection):
    """A connection to the server of `settings`. Every method raises `Unreachable` if that does not answer."""

    def __init__(self, settings: Settings, timeout_s: float) -> None:
        super().__init__(str(settings.addresses[0]), timeout_s=timeout_s, tls=settings.tls)
        self._settings = settings

    def log_in(self) -> None:
        """Send the credentials, if there are any. Raises `ReplyError` if the server refuses them."""
        settings = self._settings
        if settings.password is not None:
            user = () if settings.username == "default" else (settings.username,)  # Redis 5 has no users
            self.call("AUTH", *user, settings.password.encode(errors="surrogateescape"))

    def each(self, commands: Sequence[bytes], keys: Sequence[bytes]) -> list[Any]:
        """Return the replies to each command for all keys. This encodes several times as fast as `pipeline`."""
        formats = [b"*2\r\n$%d\r\n%b\r\n" % (len(command), command) + b"$%d\r\n%b\r\n" for command in commands]
        requests = [request % (len(key), key) for request in formats for key in keys]
        return self._perform(Exchange(b"".join(requests), len(requests), self._timeout_s, math.inf)) if keys else []

    def send(self, *request: bytes) -> None:
        """Send a request, and leave its reply to `receive`."""
        self._perform(Exchange(encode_request(request), 0, self._timeout_s, math.inf))

    def receive(self, timeout_s: float) -> list[Any]:
        """Return the next replies and pushed messages, or none after `timeout_s`."""
        return self._perform(Listen(timeout_s))

    def _perform(self, effect: Effect) -> list[Any]:
        outcome = self._conn.do(effect)
        if isinstance(outcome, Broken):
            raise self._fail(outcome)
        return cast("list[Any]", outcome)
