"""Sample pages for the HTTP server, and a minimal client."""

import asyncio
from collections.abc import Callable
from typing import Any

from prometheus_client import CollectorRegistry, Gauge, generate_latest

from raftkv.server.admin_port.http import AdminPages, Check
from raftkv.server.config.settings import Address

ANYWHERE = Address("127.0.0.1", 0)


def metrics() -> bytes:
    registry = CollectorRegistry()
    Gauge("raftkv_term", "The term.", registry=registry).set(7)
    return generate_latest(registry)


def status() -> object:
    return {"node": "n1", "term": 7, "role": "leader"}


def pages(**changes: Callable[[], Any]) -> AdminPages:
    defaults: dict[str, Callable[[], Any]] = {
        "live": lambda: Check(True),
        "ready": lambda: Check(False, "there is no leader"),
        "metrics": metrics,
        "status": status,
    }
    return AdminPages(**{**defaults, **changes})


async def ask(address: Address, request: bytes) -> tuple[int, dict[str, str], bytes]:
    """The status, headers and body of the answer to `request`."""
    reader, writer = await asyncio.open_connection(address.host, address.port)
    writer.write(request)
    answer = await reader.read()
    writer.close()
    head, _, body = answer.partition(b"\r\n\r\n")
    first, *lines = head.decode().split("\r\n")
    version, code, _ = first.split(" ", 2)
    assert version == "HTTP/1.1"
    headers = dict(line.split(": ", 1) for line in lines)
    assert int(headers["Content-Length"]) == len(body)
    assert headers["Connection"] == "close"
    return int(code), headers, body


def get(path: str) -> bytes:
    return f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode()
