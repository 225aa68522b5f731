"""A shared node under real gunicorn and uvicorn, through reloads and killed workers."""

import http.client
import json
import os
import signal
import subprocess
import sys
from contextlib import closing, suppress

import pytest

from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.polling import wait_until
from tests.objects.conftest import DEADLINE_SECONDS, eventually

APPLICATION = """
import contextlib, json, os, re
import raftkv

node = raftkv.Node("data", client=None, peer=os.environ["PEER"], shared=True)

def answer(total, read):
    # Any worker names the host, which may never be the one that accepts a connection.
    host = re.search(rb"process_id:([0-9]+)", node.client.info("server"))[1]
    return json.dumps([os.getpid(), int(host), total, read]).encode()

if os.environ["SERVER"] == "gunicorn":
    hits = raftkv.ReplicatedCounter(node.start(), "hits")

    def app(environ, respond):
        body = answer(hits.add(), hits.get())
        respond("200 OK", [("Content-Length", str(len(body)))])
        return [body]
else:
    hits = raftkv.aio.ReplicatedCounter(node, "hits")

    async def app(scope, receive, send):
        if scope["type"] == "lifespan":
            await receive()
            async with node:
                await send({"type": "lifespan.startup.complete"})
                await receive()
            await send({"type": "lifespan.shutdown.complete"})
            return
        body = answer(await hits.add(), await hits.get())
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": body})
"""

HEALTH_CHECK_SECONDS = 60
"""uvicorn gives up a reload if a new worker is not ready in this time. It also ignores signals for this long if a
worker is killed during a health check."""

SERVERS = {
    "gunicorn": "gunicorn -w 3 -b {host}:{port} web:app",
    "gunicorn --preload": "gunicorn --preload -w 2 -b {host}:{port} web:app",
    "uvicorn": "uvicorn --workers 2 --timeout-worker-healthcheck {patience} --host {host} --port {port} web:app",
}


class Visitor:
    """Sends one request at a time, and checks that each is counted once and read back."""

    def __init__(self, port):
        self.port, self.total, self.workers, self.host = port, 0, set(), None

    def visit(self):
        with closing(http.client.HTTPConnection(HOST, self.port, timeout=DEADLINE_SECONDS)) as connection:
            try:
                connection.request("GET", "/")
                response = connection.getresponse()
            except ConnectionError:  # not listening yet, or a stopping worker dropped the connection unread
                return False
            assert response.status == 200
            worker, self.host, total, read = json.loads(response.read())
        self.total += 1
        assert total == read == self.total
        self.workers.add(worker)
        return True

    def burst(self):
        """Visit a few times, so that each worker gets a chance."""
        return all(self.visit() for _ in range(10))


@pytest.mark.long
@pytest.mark.parametrize(
    "server", ["gunicorn", "uvicorn", pytest.param("gunicorn --preload", marks=pytest.mark.exhaustive)]
)
def test_no_request_fails_in_a_reload_or_when_the_host_is_killed(tmp_path, server):
    """With --preload the master runs the node, so there the worker that is killed is only attached."""
    ports = Ports.free(1)
    (tmp_path / "web.py").write_text(APPLICATION)
    line = SERVERS[server].format(host=HOST, port=ports.client[0], patience=HEALTH_CHECK_SECONDS)
    command = [sys.executable, "-m", *line.split()]
    environment = os.environ | {"PEER": f"{HOST}:{ports.peer[0]}", "SERVER": server.split()[0], "HOME": str(tmp_path)}
    visitor, preloads = Visitor(ports.client[0]), "--preload" in server
    with (tmp_path / "log").open("w") as log:
        master = subprocess.Popen(
            command, cwd=tmp_path, env=environment, stdout=log, stderr=log, start_new_session=True
        )
    try:
        eventually(visitor.burst)
        assert (visitor.host == master.pid) == preloads
        killed = min(visitor.workers) if preloads else visitor.host
        os.kill(killed, signal.SIGKILL)
        eventually(lambda: visitor.burst() and visitor.host != killed)
        old = visitor.workers | {visitor.host}
        master.send_signal(signal.SIGHUP)
        wait_until(
            "the reload",
            lambda: visitor.burst() and (visitor.workers - old if preloads else visitor.host not in old),
            HEALTH_CHECK_SECONDS + DEADLINE_SECONDS,
        )
        master.terminate()
        master.wait(DEADLINE_SECONDS)
    finally:
        with suppress(ProcessLookupError):
            os.killpg(master.pid, signal.SIGKILL)
        master.wait()
        sys.stderr.write((tmp_path / "log").read_text())  # shown if the test fails
    assert "raftkv.errors" not in (tmp_path / "log").read_text()
