"""The database that an import writes. Its client's sessions apply each write once, also across a failover."""

import secrets
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Any, Final

from raftkv.admin.servers import names_database
from raftkv.admin.shards.keys import name_beside
from raftkv.admin.transfer.records import PART_BYTES, PART_ELEMENTS
from raftkv.admin.transfer.report import key_name
from raftkv.client import Client
from raftkv.client.command import AnyCommand, Command, Kind, encode
from raftkv.client.direct import Argument
from raftkv.client.pipeline import any_command
from raftkv.client.replies import as_is
from raftkv.errors import InvalidRequest, InvalidSettings, RaftkvError, ReplyError
from raftkv.kv.limits.size_limits import MAX_VALUE_BYTES

Request = tuple[Argument, ...]

KEY_ERRORS: Final = (ReplyError, InvalidRequest)
"""The errors that concern one key. Any other error ends the import."""

EXISTS: Final = "it exists in the cluster and was left as it is; --replace overwrites it"

_PARTIAL_TTL_MS: Final = 3_600_000
"""How long a partial copy outlives an import that was killed."""


def partial_name(key: bytes) -> bytes:
    """Return a temporary name that can be renamed to `key`, and that the same ACL patterns usually allow."""
    return name_beside(key, b"raftkv-import:" + secrets.token_hex(8).encode())


def check_kept(partial: bytes, existed: bool, exists: object) -> None:
    """Raise `RaftkvError` if a partial copy was lost, as when the import is suspended for longer than its TTL.

    `exists` is the reply to EXISTS, PERSIST or PEXPIREAT. Each is 1 for a key with a TTL, and 0 for a missing one.
    """
    if existed and not exists:
        raise RaftkvError(f'the partial copy "{key_name(partial)}" has expired or was deleted')


def check_own_databases(servers: str, databases: Collection[int]) -> None:
    """Raise `InvalidSettings` if keys would keep their `databases`, and none would arrive where `servers` points.

    A URL that names database 0 does not redirect keys as other numbers do, because it also stands for a whole cluster.
    """
    if databases and 0 not in databases and names_database(servers):
        raise InvalidSettings(
            f"the cluster's URL names database 0, but the keys would go into database {min(databases)}; nothing was "
            "imported. Choose the database with --db, or remove it from the URL"
        )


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
        return self.run_all(*requests)[-1]

    def run_all(self, *requests: Request) -> list[Any]:
        """Like `run`, but return all replies."""
        replies = self.pipeline(requests)
        for reply in replies:
            if isinstance(reply, KEY_ERRORS):
                raise reply
        return replies

    def write(self, words: tuple[bytes, ...]) -> Any:
        """Send one write, and return its reply. An error is raised."""
        return self._client.run(Command(words, Kind.WRITE, as_is))

    def build(self, key: bytes, requests: Iterable[Request]) -> bool:
        """Send `requests`, which build `key`, in batches. The key expires unless the caller removes its TTL.

        Return whether the key exists, which it does not if all its fields have expired. Raises as `check_kept`.
        """
        exists = False
        for batch in in_batches(requests):
            replies = self.run_all(("EXISTS", key), *batch, ("PEXPIRE", key, _PARTIAL_TTL_MS))
            check_kept(key, exists, replies[0])
            exists = bool(replies[-1])
        return exists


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
