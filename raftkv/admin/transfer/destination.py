"""The database that an import writes. Its client's sessions apply each write once, also across a failover."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from raftkv.admin.sharding.keys import name_beside
from raftkv.admin.transfer.records import PART_BYTES, PART_ELEMENTS
from raftkv.client import Client
from raftkv.client.command import AnyCommand, Command, Kind, encode
from raftkv.client.direct import Argument
from raftkv.client.pipeline import any_command
from raftkv.client.replies import as_is
from raftkv.errors import InvalidRequest, RaftkvError, ReplyError
from raftkv.kv.size_limits import MAX_VALUE_BYTES

Request = tuple[Argument, ...]

KEY_ERRORS: Final = (ReplyError, InvalidRequest)
"""The errors that concern one key. Any other error ends the import."""

EXISTS: Final = "it exists in the cluster and was left as it is; --replace overwrites it"

_PARTIAL_TTL_MS: Final = 3_600_000
"""How long a partial copy outlives an import that was killed."""


def partial_name(key: bytes) -> bytes:
    """Return a temporary name that can be renamed to `key`, and that the same ACL patterns usually allow."""
    return name_beside(key, b"raftkv-import:" + secrets.token_hex(8).encode())


def check_size(size: int) -> None:
    """Raise `InvalidRequest` if a value of `size` bytes cannot be stored."""
    if size > MAX_VALUE_BYTES:
        raise InvalidRequest(f"it has a value of {size:,} bytes; the limit is {MAX_VALUE_BYTES:,}")


def size_of(request: Request) -> int:
    """Return the bytes of data in `request`."""
    return sum(len(argument) for argument in request if isinstance(argument, bytes))


class Destination:
    """Sends writes to one database."""

    def __init__(self, client: Client[bytes]) -> None:
        self._client = client

    def pipeline(self, requests: Sequence[Request]) -> list[Any]:
        """Return the replies to `requests`, with `KEY_ERRORS` as values. Other errors are raised."""
        return self._send([any_command(request) for request in requests])

    def read(self, requests: Sequence[Request]) -> list[Any]:
        """Like `pipeline`, but cheaper, for requests that change nothing."""
        return self._send([Command(tuple(map(encode, request)), Kind.READ, as_is) for request in requests])

    def _send(self, commands: Sequence[AnyCommand]) -> list[Any]:
        pipeline = self._client.pipeline()
        for command in commands:
            pipeline.run(command)
        replies = pipeline.execute(raise_on_error=False)
        for reply in replies:
            if isinstance(reply, RaftkvError) and not isinstance(reply, KEY_ERRORS):
                raise reply
        return replies

    def run(self, *requests: Request) -> Any:
        """Send `requests`, and return the last reply. The first error is raised."""
        replies = self.pipeline(requests)
        for reply in replies:
            if isinstance(reply, KEY_ERRORS):
                raise reply
        return replies[-1]

    def write(self, words: tuple[bytes, ...]) -> Any:
        """Send one write, and return its reply. An error is raised."""
        return self._client.run(Command(words, Kind.WRITE, as_is))

    def build(self, key: bytes, requests: Iterable[Request]) -> None:
        """Send `requests`, which build `key`, in batches. The key expires unless the caller removes its TTL."""
        for batch in in_batches(requests):
            self.run(*batch, ("PEXPIRE", key, _PARTIAL_TTL_MS))


def in_batches(requests: Iterable[Request]) -> Iterator[list[Request]]:
    """Yield `requests` in batches that each fit one write. Raises `InvalidRequest` for a value that is too large."""
    batch: list[Request] = []
    size = arguments = 0
    for request in requests:
        check_size(max(len(argument) for argument in request if isinstance(argument, bytes)))
        batch.append(request)
        size, arguments = size + size_of(request), arguments + len(request)
        if size >= PART_BYTES or arguments >= 8 * PART_ELEMENTS:
            yield batch
            batch, size, arguments = [], 0, 0
    if batch:
        yield batch
