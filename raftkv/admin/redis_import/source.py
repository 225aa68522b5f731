"""The Redis or Valkey server that an import reads.

Commands beyond the plain reads are optional, because old servers lack them and hosted ones often forbid them.
"""

import re
import sys
import time
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import Any, Final, Protocol
from urllib.parse import parse_qs

from raftkv.admin.redis_import.connection import SourceConnection
from raftkv.admin.redis_import.denials import Denials
from raftkv.admin.redis_import.free_memory import LIMIT_REQUESTS, free_bytes
from raftkv.admin.redis_import.ordered_pages import SCRIPT, OrderedPages
from raftkv.admin.redis_import.page_sizes import PAGE_BYTES, OrderedPageSize, PageSize, reply_bytes
from raftkv.admin.transfer.libraries import sources_by_name
from raftkv.client.direct import Argument
from raftkv.client.url import Settings, parse_url
from raftkv.errors import InvalidSettings, ReplyError

Request = tuple[Argument, ...]

_SCHEMES: Final = {"redis": "redis", "rediss": "rediss", "valkey": "redis", "valkeys": "rediss"}
_DEFAULT_PORT: Final = 6379
_PROBED_DATABASES: Final = 1024
"""How many databases are tried on a server that forbids INFO."""
_MEMORY_SAMPLES: Final = 10_000
"""How many elements, or nodes of a list or stream, MEMORY USAGE may visit. The source serves no client meanwhile."""


def parse_source_url(
    url: str, user: str | None, password: str | None, tls_files: Sequence[Path | None]
) -> tuple[Settings, int | None]:
    """Return the connection settings of a source, and the database that `url` names, if any.

    Raises:
        InvalidSettings: The URL is malformed, or a TLS file is unusable.
    """
    scheme, separator, rest = url.strip().partition("://")
    if not separator:
        scheme, rest = "redis", scheme
    if scheme.lower() not in _SCHEMES:
        raise InvalidSettings("URL must begin with redis://, or with rediss:// for TLS")
    credentials, at, rest = rest.rpartition("@")
    location, _, query = rest.partition("?")
    host, _, path = location.partition("/")
    if not host or "," in host:
        raise InvalidSettings("URL must name one server; write redis://HOST:PORT")
    if ":" not in host.rpartition("]")[2]:
        if re.fullmatch(r"[1-9][0-9]{0,4}", host):
            raise InvalidSettings(f"{host!r} is not a host; write redis://127.0.0.1:{host}")
        host = f"{host}:{_DEFAULT_PORT}"
    database = parse_qs(query).get("db", [path])[-1]
    if not re.fullmatch(r"[0-9]{0,9}", database):
        raise InvalidSettings(f"URL asks for database {database[:80]!r}; it must be a number")
    options = "&".join(option for option in query.split("&") if not option.startswith("db="))
    ca, cert, key = tls_files
    scheme = "rediss" if any(tls_files) else _SCHEMES[scheme.lower()]
    url = f"{scheme}://{credentials}{at}{host}?{options}"
    settings = parse_url(url, username=user, password=password, tls_ca=ca, tls_cert=cert, tls_key=key)
    return settings, int(database) if database else None


class Reader(Protocol):
    """A server whose collections can be read in pages."""

    def call(self, *request: Argument) -> Any:
        """Return the reply to one request. An error reply is raised."""

    def page_size(self, key: bytes, length_command: str) -> PageSize:
        """Return the page size for scanning the collection `key`."""

    def ordered_pages(self, key: bytes, length_command: str) -> OrderedPages:
        """Return the pages for reading all of the list or stream `key`."""


class Source:
    """A connection to the source. Every method raises `Unreachable` if the server does not answer."""

    def __init__(self, connection: SourceConnection) -> None:
        self._connection = connection
        self.has_expire_time = False
        self.denials = Denials()
        self._free_bytes = PAGE_BYTES
        self._client_limits = b""

    @property
    def free_bytes(self) -> int:
        """What the source could buffer when it was last asked. That is one page if it hides its limits for clients."""
        return self._free_bytes if self._client_limits else PAGE_BYTES

    def log_in(self) -> None:
        """Log in, and check that keys can be listed.

        Raises:
            ReplyError: The server refused.
        """
        self._connection.log_in()
        self.call("SCAN", 0, "COUNT", 1)
        # Any key will do, except the empty one, which the rule `%R~*` does not cover.
        expire_time, *limits = self.pipeline([("PEXPIRETIME", "raftkv"), *LIMIT_REQUESTS])
        self.has_expire_time = isinstance(expire_time, int)
        self._client_limits = b" ".join(word for reply in limits if isinstance(reply, list) for word in reply)

    def call(self, *request: Argument) -> Any:
        """Return the reply to one request. An error reply is raised."""
        return self._connection.call(*request)

    def optional(self, *request: Argument) -> Any:
        """Return the reply to one request, or None if it is an error."""
        [reply] = self.pipeline([request])
        return None if isinstance(reply, ReplyError) else reply

    def pipeline(self, requests: Sequence[Request]) -> list[Any]:
        """Return the replies to `requests`, with errors as values."""
        replies = self._connection.pipeline(requests) if requests else []
        for request, reply in zip(requests, replies, strict=True):
            if isinstance(reply, ReplyError):
                self.denials.add(request[0], reply, is_redis_7=self.has_expire_time)
        return replies

    def each(self, command: bytes, keys: Sequence[bytes]) -> list[Any]:
        """Return the reply to `command` for each key, with errors as values."""
        return self._each([command], keys)[0]

    def _each(self, commands: Sequence[bytes], keys: Sequence[bytes]) -> list[list[Any]]:
        """Like `each`, for several commands in one round trip."""
        replies = iter(self._connection.each(commands, keys))
        by_command = [[*islice(replies, len(keys))] for _ in commands]
        for command, found in zip(commands, by_command, strict=True):
            if found and isinstance(found[0], ReplyError):
                self.denials.add(command, found[0], is_redis_7=self.has_expire_time)
        return by_command

    def measure(self, key: bytes, length_command: str) -> tuple[int, int]:
        """Return the length of a collection and about its bytes, or 0 for what is not known. Update `free_bytes`."""
        usage = ("MEMORY", "USAGE", key, "SAMPLES", _MEMORY_SAMPLES)
        length, size, info = self.pipeline([(length_command, key), usage, ("INFO", "memory")])
        self._free_bytes = free_bytes(info, self._client_limits)
        return length if isinstance(length, int) else 0, size if isinstance(size, int) else 0

    def page_size(self, key: bytes, length_command: str) -> PageSize:
        """Return the page size for scanning the collection `key`."""
        length, size = self.measure(key, length_command)
        return PageSize(self.free_bytes, length, size)

    def ordered_pages(self, key: bytes, length_command: str) -> OrderedPages:
        """Return the pages for reading all of the list or stream `key`."""
        return self.pages_for(key, *self.measure(key, length_command))

    def pages_for(self, key: bytes, length: int, size: int) -> OrderedPages:
        """Return the pages for `length` elements of a list or stream, which take `size` bytes."""
        prediction = OrderedPageSize(self.free_bytes, length, size, self._free_bytes)
        return OrderedPages(self.call, key, prediction, self._run_page_script, length)

    def _run_page_script(self, key: bytes, *arguments: Argument) -> list[Any] | None:
        if self.denials.refuses_script:
            return None
        has_memory_limit = self._free_bytes < sys.maxsize
        try:
            return [*self.call("EVAL_RO", SCRIPT, 1, key, int(has_memory_limit), *arguments)]
        except ReplyError as error:
            self.denials.add_script_error(error)
            return None

    def libraries(self, listing: Sequence[Any]) -> dict[bytes, bytes]:
        """Return the code of the libraries in a reply to FUNCTION LIST, by name. Each takes a reply of its own."""
        found: dict[bytes, bytes] = {}
        for library in listing:
            name = library[library.index(b"library_name") + 1]
            found |= sources_by_name(self.call("FUNCTION", "LIST", "LIBRARYNAME", name, "WITHCODE"))
        return found

    def databases(self) -> dict[int, int]:
        """Return the number of keys in each database that has any."""
        if (info := self.optional("INFO", "keyspace")) is not None:
            return {int(number): int(keys) for number, keys in re.findall(rb"(?m)^db(\d+):keys=(\d+)", info)}
        found = {}
        for number in range(_PROBED_DATABASES):
            if number and self.optional("SELECT", number) is None:
                break
            found[number] = self.call("DBSIZE")
        self.optional("SELECT", 0)
        return {number: keys for number, keys in found.items() if keys}

    def key_pages(self) -> Iterator[list[bytes]]:
        """Yield the keys of the selected database, a page at a time."""
        self._free_bytes = free_bytes(self.optional("INFO", "memory"), self._client_limits)
        cursor, size = b"0", PageSize(self._free_bytes)
        previous: set[bytes] = set()
        while True:
            cursor, keys = self.call("SCAN", cursor, "COUNT", size.count)
            size.adjust(reply_bytes(keys))
            # When the server's table shrinks, SCAN repeats some of the keys that it has just returned.
            yield [key for key in dict.fromkeys(keys) if key not in previous]
            previous = set(keys) or previous
            if cursor == b"0":
                return

    def values(self, command: bytes, keys: Sequence[bytes]) -> tuple[list[Any], list[int | ReplyError]]:
        """Return the results of `each` and `expiry_times`."""
        if not self.has_expire_time:  # a TTL that waited for the values would be late
            return self.each(command, keys), self.expiry_times(keys)
        values, expiry_times = self._each([command, b"PEXPIRETIME"], keys)
        return values, expiry_times

    def expiry_times(self, keys: Sequence[bytes]) -> list[int | ReplyError]:
        """Return when each key expires, in Unix ms; -1 if it has no TTL, and -2 if it does not exist."""
        if self.has_expire_time:
            return self.each(b"PEXPIRETIME", keys)
        ttls, start_ms = self.each(b"PTTL", keys), now_ms()
        return [start_ms + ttl if isinstance(ttl, int) and ttl >= 0 else ttl for ttl in ttls]


def now_ms() -> int:
    """Return the Unix time in ms."""
    return time.time_ns() // 1_000_000


def as_dict(reply: list[Any] | dict[bytes, Any]) -> dict[bytes, Any]:
    """Return a map, which RESP2 sends as a list."""
    return reply if isinstance(reply, dict) else dict(zip(reply[::2], reply[1::2], strict=True))
