"""A worker's health probes over HTTP, at the same paths as a node's."""

import socket
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer

from raftkv.errors import CannotListen
from raftkv.server.config.settings import Address

Probe = Callable[[], str | None]
"""Returns what is wrong, or None."""


@contextmanager
def serving_probes(address: Address, probes: Mapping[str, Probe]) -> Iterator[None]:
    """Answer a GET of each path in `probes` with 200, or with 503 and the problem.

    Raises:
        CannotListen: The address is in use, or is not this machine's.
    """

    class Handler(BaseHTTPRequestHandler):
        timeout = 5

        def handle(self) -> None:
            with suppress(OSError):  # the prober has disconnected
                super().handle()

        def do_GET(self) -> None:
            probe = probes.get(self.path.partition("?")[0])
            problem = f"try {' or '.join(probes)}" if probe is None else probe()
            status = HTTPStatus.SERVICE_UNAVAILABLE if problem else HTTPStatus.OK
            self.send_response(HTTPStatus.NOT_FOUND if probe is None else status)
            self.send_header("Content-Type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write(f"{problem or 'ok'}\n".encode())

        def log_message(self, *arguments: object) -> None:
            """Probes are not logged."""

    class Server(ThreadingTCPServer):
        address_family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
        allow_reuse_address = daemon_threads = True

    try:
        server = Server((address.host, address.port), Handler)
    except OSError as error:
        raise CannotListen(f"the worker cannot serve its health probes at {address}: {error}") from error
    with server:
        threading.Thread(target=server.serve_forever, args=(0.1,), name="raftkv-health", daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()
