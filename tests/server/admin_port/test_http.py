"""The admin port: its pages, and the limits on what an unauthenticated client can send."""

import asyncio
import contextlib
import json
from functools import partial

import pytest
from prometheus_client.parser import text_string_to_metric_families

from raftkv.server.admin_port import http
from raftkv.server.admin_port.http import AdminServer, Check
from tests.server.admin_port.http_pages import ANYWHERE, ask, get, pages, status
from tests.server.conftest import Run


def test_pages(run: Run) -> None:
    """Health is 200 or 503 with the reason; metrics are in Prometheus's format; status is JSON."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        assert (await ask(address, get("/livez")))[::2] == (200, b"ok\n")
        assert (await ask(address, get("/readyz?verbose")))[::2] == (503, b"there is no leader\n")
        code, headers, body = await ask(address, get("/metrics"))
        assert (code, headers["Content-Type"].split(";")[0]) == (200, "text/plain")
        (family,) = text_string_to_metric_families(body.decode())
        assert family.samples[0].value == 7
        code, headers, body = await ask(address, get("/status"))
        assert (code, headers["Content-Type"], json.loads(body)) == (200, "application/json", status())
        await server.close()

    run(main())


def test_healthz_asks_for_readiness_only_until_the_node_has_been_ready(run: Run) -> None:
    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        for is_live, is_ready, code in (True, False, 503), (True, True, 200), (True, False, 200), (False, False, 503):
            server.pages = pages(live=partial(Check, is_live), ready=partial(Check, is_ready))
            await ask(address, get("/livez"))
            assert (await ask(address, get("/healthz")))[0] == code
        await server.close()

    run(main())


@pytest.mark.parametrize("path", ["/livez", "/readyz", "/metrics", "/status", "/nothing"])
def test_the_head_of_a_page(run: Run, path: str) -> None:
    """HEAD is answered as GET is, with the same headers and no body: some health checks ask so."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        answers = []
        for method in (b"GET", b"HEAD"):
            reader, writer = await asyncio.open_connection(address.host, address.port)
            writer.write(get(path).replace(b"GET", method))
            answers.append((await reader.read()).partition(b"\r\n\r\n"))
            writer.close()
        (head, _, body), (head_alone, _, nothing) = answers
        assert (head_alone, nothing) == (head, b"")
        assert body
        await server.close()

    run(main())


@pytest.mark.parametrize(
    ("request_bytes", "code"),
    [
        (get("/static/../http.py"), 404),
        (get("/overview"), 503),
        (get("/status/../livez"), 404),
        (b"POST /livez HTTP/1.1\r\nContent-Length: 0\r\n\r\n", 405),
        (b"GET /livez\r\n\r\n", 400),
        (b"GET /livez HTTP/2\r\n\r\n", 400),
        (b"\x16\x03\x01\x02\r\n\r\n", 400),
        (b"*1\r\n$4\r\nPING\r\n\r\n\r\n", 400),
        (b"GET /livez HTTP/1.1\r\nX: " + b"x" * http.MAX_REQUEST_BYTES, 431),
    ],
)
def test_other_requests_are_refused(run: Run, request_bytes: bytes, code: int) -> None:
    """What is not a small GET of a page gets the status that says so."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        assert (await ask(address, request_bytes))[0] == code
        await server.close()

    run(main())


def test_an_unfinished_request(run: Run) -> None:
    """A client that closes its side in the middle of a request is told so."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        reader, writer = await asyncio.open_connection(address.host, address.port)
        writer.write(b"GET /livez HT")
        writer.write_eof()
        assert (await reader.read()).startswith(b"HTTP/1.1 400 ")
        writer.close()
        await server.close()

    run(main())


def test_a_slow_request_is_ended(run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    """A request that does not arrive in time is answered 408 and disconnected."""
    monkeypatch.setattr(http, "REQUEST_SECONDS", 0.02)

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        assert (await ask(address, b"GET /livez HTTP/1.1\r\n"))[0] == 408
        await server.close()

    run(main())


def test_a_page_that_fails_stops_nothing(run: Run) -> None:
    """An error in a page is a 500, without its details, and the next request is served."""

    def fail() -> object:
        raise RuntimeError("a detail")

    async def main() -> None:
        server = AdminServer(pages(status=fail))
        address = await server.listen(ANYWHERE)
        code, _, body = await ask(address, get("/status"))
        assert code == 500
        assert b"a detail" not in body
        assert (await ask(address, get("/livez")))[0] == 200
        await server.close()

    run(main())


def test_a_large_page_arrives_whole(run: Run) -> None:
    """A page larger than any socket buffer is sent to its end."""

    async def main() -> None:
        server = AdminServer(pages(metrics=lambda: b"m" * (16 << 20)))
        address = await server.listen(ANYWHERE)
        assert len((await ask(address, get("/metrics")))[2]) == 16 << 20
        await server.close()

    run(main())


@pytest.mark.long
def test_connections_are_bounded(run: Run) -> None:
    """At the limit the oldest connection is closed, so idle clients cannot lock others out."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        idle = [await asyncio.open_connection(address.host, address.port) for _ in range(http.MAX_CONNECTIONS)]
        assert (await ask(address, get("/livez")))[0] == 200
        with contextlib.suppress(ConnectionResetError):
            assert await idle[0][0].read() == b""
        for _, writer in idle:
            writer.close()
        await server.close()

    run(main())


def test_closing_ends_what_is_served(run: Run) -> None:
    """A node that stops does not wait for operators."""

    async def main() -> None:
        server = AdminServer(pages())
        address = await server.listen(ANYWHERE)
        reader, writer = await asyncio.open_connection(address.host, address.port)
        writer.write(b"GET /li")
        await ask(address, get("/livez"))
        await server.close()
        assert await reader.read() == b""
        writer.close()

    run(main())
