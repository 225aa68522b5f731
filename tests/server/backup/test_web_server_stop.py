"""A node with `restore_if_empty` that a web application never closes uploads its last writes at SIGTERM."""

import os
import signal
import subprocess
import sys
from contextlib import suppress
from urllib.request import ProxyHandler, build_opener

import pytest

from raftkv.net.loopback import HOST, Ports
from tests.objects.conftest import DEADLINE_SECONDS, node_at
from tests.waiting import wait_until

APPLICATION = """
import asyncio, os, raftkv
START = os.environ["START"]
node = raftkv.Node(
    "data", client=None, shared=True, backup_to="backups", restore_if_empty=True, backup_log_ms=3_600_000
)
started = []

def start():
    if not started:
        started.append(node.start())

def count():
    start()
    if not node.client.exists("hits"):
        node.client.wait_for_backup()
    return b"%d" % node.client.incr("hits")

if START == "import":
    start()

def wsgi(environ, respond):
    respond("200 OK", [])
    return [count()]

async def asgi(scope, receive, send):
    if scope["type"] == "lifespan":
        await receive()
        if START == "lifespan":
            start()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        return await send({"type": "lifespan.shutdown.complete"})
    body = await asyncio.to_thread(count)
    await send({"type": "http.response.start", "status": 200})
    await send({"type": "http.response.body", "body": body})
"""
UVICORN = "uvicorn web:asgi --host {host} --port {port} --timeout-worker-healthcheck 60"
GUNICORN = "gunicorn -b {host}:{port}"


def visit(port):
    with (
        suppress(OSError),
        build_opener(ProxyHandler({})).open(f"http://{HOST}:{port}", None, DEADLINE_SECONDS) as reply,
    ):
        return reply.read()


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
@pytest.mark.sample(2)
@pytest.mark.parametrize(
    ("server", "start"),
    [
        (UVICORN, "request"),
        (UVICORN, "lifespan"),
        (f"{UVICORN} --workers 2", "import"),
        (f"{GUNICORN} -k uvicorn.workers.UvicornWorker web:asgi", "lifespan"),
        (f"{GUNICORN} -w 2 web:wsgi", "import"),
        (f"{GUNICORN} --threads 2 web:wsgi", "request"),
    ],
)
def test_the_last_write_is_restored(tmp_path, server, start):
    (tmp_path / "backups").mkdir()
    (tmp_path / "web.py").write_text(APPLICATION)
    [port] = Ports.free(1).client
    command = [sys.executable, "-m", *server.format(host=HOST, port=port).split()]
    environment = os.environ | {"START": start, "HOME": str(tmp_path)}
    with subprocess.Popen(command, cwd=tmp_path, env=environment, start_new_session=True) as process:
        try:
            wait_until("the first reply", lambda: visit(port))
            last = [visit(port) for _ in range(5)][-1]
            process.terminate()
            process.wait(DEADLINE_SECONDS)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
    with node_at(None, backup_to=tmp_path / "backups", restore_if_empty=True) as node:
        assert int(node.client.get("hits")) == int(last) >= 6
