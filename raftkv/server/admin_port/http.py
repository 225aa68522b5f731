"""A small, read-only HTTP server for operators: health checks, metrics, the status and the live page.

A request may have at most `MAX_REQUEST_BYTES`. It must arrive within `REQUEST_SECONDS`, and the response must leave
within the same time. At most `MAX_CONNECTIONS` are open, and each serves one GET or HEAD. A page that fails is logged
and answered with status 500, so no request can stop the node.

Only the names of locks and queues can require a login. Listen on loopback or on a trusted network.
"""

import asyncio
import base64
import contextlib
import re
from collections.abc import Callable
from http import HTTPStatus
from importlib import resources
from typing import Protocol

import msgspec
from msgspec import Struct, structs

from raftkv.server.config.settings import Address
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.network.sockets import as_text, descriptors, own_addresses
from raftkv.server.network.tls_port import TlsPort
from raftkv.server.runtime.rlimit import max_other_connections
from raftkv.support.events import EventLogger, event_logger

MAX_REQUEST_BYTES = 8 << 10
REQUEST_SECONDS = 5.0
MAX_CONNECTIONS = 32

_TEXT = "text/plain; charset=utf-8"
_JSON = "application/json"
_HEADERS = {
    401: 'WWW-Authenticate: Basic realm="raftkv", charset="UTF-8"\r\n',
    405: "Allow: GET, HEAD\r\n",
}
_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; "
    "form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
)
"""The page may load only its own files, and its scripts cannot turn text into markup."""
_FILES = {
    b"/": ("index.html", "text/html; charset=utf-8"),
    b"/static/page.css": ("page.css", "text/css; charset=utf-8"),
    b"/static/page.js": ("page.js", "text/javascript; charset=utf-8"),
    b"/static/charts.js": ("charts.js", "text/javascript; charset=utf-8"),
    b"/static/icon.svg": ("icon.svg", "image/svg+xml"),
}
_BASIC = re.compile(rb"\r\nauthorization:[ \t]*basic +([a-z0-9+/]+=*)[ \t]*\r\n", re.IGNORECASE)


class Login(Struct, frozen=True):
    """The credentials of HTTP Basic authentication, not yet checked, and the address that sent them."""

    user: bytes
    password: bytes
    address: str


class Details(Protocol):
    """The pages that only a running node has. They may wait briefly for other threads."""

    def may_see_names(self, login: Login | None) -> bool:
        """Return whether a request with `login` may read /coordination."""

    async def metrics(self, login: Login | None) -> bytes:
        """Return further Prometheus text for /metrics."""

    async def overview(self) -> object:
        """Return the JSON document of /overview."""

    async def coordination(self) -> object:
        """Return the JSON document of /coordination."""


class Check(Struct, frozen=True):
    """The result of a health check, with its reason. With `needs_resume`, only its suspended group fails the node."""

    ok: bool
    reason: str = "ok"
    needs_resume: bool = False


class AdminPages(Struct, frozen=True, kw_only=True):
    """The callables that produce the pages. They run on the event loop and must be fast.

    Args:
        live: whether the process should be left running.
        ready: whether clients should be sent to this node.
        metrics: the Prometheus text, from `metrics.as_text`.
        status: any value that msgspec can encode as JSON; None while there is no status.
        details: None until the node runs.
    """

    live: Callable[[], Check]
    ready: Callable[[], Check]
    metrics: Callable[[], bytes]
    status: Callable[[], object]
    details: Details | None = None


class _Response(Struct, frozen=True):
    code: int
    body: bytes
    content_type: str = _TEXT
    head_only: bool = False


def _refusal(code: int, text: str) -> _Response:
    return _Response(code, text.encode() + b"\n")


class AdminServer:
    """Serves `pages`, which the node replaces as it starts. Use it only on the event loop's thread."""

    def __init__(
        self,
        pages: AdminPages,
        logger: EventLogger | None = None,
        *,
        tls: NodeTls | None = None,
        was_ready: bool = False,
    ) -> None:
        self.pages = pages
        self.was_ready = was_ready
        """Whether a request has found the node ready."""
        self._files: dict[bytes, _Response] = {}
        self._events: EventLogger = logger or event_logger()
        self._server: asyncio.Server | None = None
        self._tls_port: TlsPort | None = None
        if tls is not None:
            refusal = _encode(_refusal(400, "this port requires TLS; use https://"))
            self._tls_port = TlsPort(tls, "admin", self._protocol, mutual=False, refusal=refusal, logger=self._events)
        self._connections: dict[asyncio.Task[None], asyncio.StreamWriter] = {}

    @property
    def listening(self) -> bool:
        """Whether `listen` has succeeded."""
        return self._server is not None

    async def listen(self, address: Address) -> Address:
        """Accept requests at `address`, and return the bound address. Port 0 picks a free port.

        Raises:
            OSError: the address cannot be used.
        """
        from raftkv.server.admin_port.metrics import CONTENT_TYPE  # a later import would block clients

        self._content_type = CONTENT_TYPE
        static = resources.files("raftkv.server.monitoring") / "static"
        self._files = {
            path: _Response(200, (static / name).read_bytes(), kind) for path, (name, kind) in _FILES.items()
        }
        accept = self._protocol if self._tls_port is None else self._tls_port.accept
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(accept, await own_addresses(address.host), address.port)
        bound = self._server.sockets[0].getsockname()
        return Address(bound[0], bound[1])

    async def close(self) -> None:
        """Stop listening and close all connections."""
        if self._server is not None:
            self._server.close()
        if self._tls_port is not None:
            self._tls_port.close()
        for task in tuple(self._connections):
            task.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    def descriptors(self) -> list[int]:
        """Return the file descriptors of the port. Connections are left out, because each lasts for one response."""
        return descriptors(self._server)

    def _protocol(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(MAX_REQUEST_BYTES), self._connected)

    def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        if len(self._connections) >= max_other_connections(MAX_CONNECTIONS):
            oldest = next(iter(self._connections))  # so that idle connections cannot lock out health checks
            self._connections.pop(oldest).transport.abort()
        task = asyncio.get_running_loop().create_task(self._serve(reader, writer))
        self._connections[task] = writer
        task.add_done_callback(lambda done: self._connections.pop(done, None))

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        sent = False
        try:
            with contextlib.suppress(TimeoutError, OSError):
                response = await self._answer(reader, as_text(writer.get_extra_info("peername")))
                if writer.is_closing():  # evicted by a newer connection
                    return
                async with asyncio.timeout(REQUEST_SECONDS):
                    writer.write(_encode(response))
                    writer.close()
                    await writer.wait_closed()
                    sent = True
        finally:
            if not sent:
                writer.transport.abort()

    async def _answer(self, reader: asyncio.StreamReader, address: str) -> _Response:
        try:
            async with asyncio.timeout(REQUEST_SECONDS):
                head = await reader.readuntil(b"\r\n\r\n")
        except TimeoutError:
            return _refusal(408, f"the request did not arrive within {REQUEST_SECONDS:g} s")
        except asyncio.LimitOverrunError:
            return _refusal(431, f"a request may have at most {MAX_REQUEST_BYTES} bytes")
        except asyncio.IncompleteReadError:
            return _refusal(400, "the request is incomplete")
        parts = head.partition(b"\r\n")[0].split(b" ")
        if len(parts) != 3 or not parts[2].startswith(b"HTTP/1."):
            return _refusal(400, "this is an HTTP/1.1 server")
        if parts[0] not in (b"GET", b"HEAD"):
            return _refusal(405, "only GET and HEAD are answered")
        try:
            page = await self._page(parts[1].partition(b"?")[0], login_of(head, address))
        except Exception as error:  # A failing page must not stop the node.
            self._events.error("admin_page_failed", page=parts[1].decode("latin-1"), reason=repr(error))
            page = _refusal(500, "the page failed; see the node's log")
        return structs.replace(page, head_only=parts[0] == b"HEAD")

    async def _page(self, path: bytes, login: Login | None) -> _Response:
        pages, details = self.pages, self.pages.details
        if path in (b"/livez", b"/readyz", b"/healthz"):
            # A platform with one check stops what fails it, and a node without a majority may have the only copy.
            asks_live = path == b"/livez" or (path == b"/healthz" and self.was_ready)
            check = pages.live() if asks_live else pages.ready()
            self.was_ready |= check.ok and not asks_live
            return _Response(200 if check.ok else 503, check.reason.encode() + b"\n")
        if path == b"/metrics":
            more = b"" if details is None else await details.metrics(login)
            return _Response(200, pages.metrics() + more, self._content_type)
        if path == b"/status":
            document = pages.status()
        elif path == b"/overview":
            document = details and await details.overview()
        elif path == b"/coordination":
            if details is not None and not details.may_see_names(login):
                return _refusal(401, "log in as a user who may read all locks and task queues")
            document = details and await details.coordination()
        else:
            return self._files.get(path) or _refusal(
                404, "the pages are /, /livez, /readyz, /healthz, /metrics and /status"
            )
        if document is None:
            return _refusal(503, pages.ready().reason)
        return _Response(200, msgspec.json.encode(document) + b"\n", _JSON)


def login_of(head: bytes, address: str) -> Login | None:
    """Return the Basic credentials in the `head` of a request, or None if it has no well-formed ones."""
    found = _BASIC.search(head)
    if found is None:
        return None
    try:
        user, colon, password = base64.b64decode(found[1]).partition(b":")
    except ValueError:
        return None
    return Login(user or b"default", password, address) if colon else None


def _encode(response: _Response) -> bytes:
    head = (
        f"HTTP/1.1 {response.code} {HTTPStatus(response.code).phrase}\r\n"
        f"Content-Type: {response.content_type}\r\n"
        f"Content-Length: {len(response.body)}\r\n"
        f"{_HEADERS.get(response.code, '')}"
        "Cache-Control: no-store\r\n"
        f"Content-Security-Policy: {_POLICY}\r\n"
        "X-Content-Type-Options: nosniff\r\n"
        "Connection: close\r\n\r\n"
    )
    return head.encode("latin-1") + (b"" if response.head_only else response.body)
