"""Runs `examples/flag_service.py` on a lone node, and calls that service."""

import importlib.util
import json
import socket
import sys
import threading
from contextlib import chdir, contextmanager
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from raftkv.net.loopback import HOST
from tests.waiting import DEADLINE_SECONDS, wait_until

EXAMPLE = Path(__file__).resolve().parents[2] / "examples/flag_service.py"
_OPENER = build_opener(ProxyHandler({}))


@contextmanager
def serving(directory):
    """Serve the example from a thread, with its data in `directory`. Yield its module and its address."""
    import uvicorn  # slow, and most users of this module need only the client

    spec = importlib.util.spec_from_file_location("flag_service", EXAMPLE)
    module = sys.modules[spec.name] = importlib.util.module_from_spec(spec)
    directory.mkdir()
    with chdir(directory), socket.create_server((HOST, 0)) as listener:
        spec.loader.exec_module(module)
        server = uvicorn.Server(uvicorn.Config(module.app, log_config=None, timeout_graceful_shutdown=1))
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        try:
            wait_until("the service to start", lambda: server.started)
            yield module, f"{HOST}:{listener.getsockname()[1]}"
        finally:
            server.should_exit = True
            thread.join(DEADLINE_SECONDS)
            del sys.modules[spec.name]


def send(address, path, method="GET", body=None, timeout_s=DEADLINE_SECONDS):
    """Return the open response. A status of 400 or more raises `HTTPError`."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"http://{address}{path}", data, {"Content-Type": "application/json"}, method=method)
    return _OPENER.open(request, timeout=timeout_s)


def call(address, path, method="GET", body=None, timeout_s=DEADLINE_SECONDS):
    with send(address, path, method, body, timeout_s) as response:
        return json.loads(response.read() or "null")


def events_of(response):
    return (json.loads(line.removeprefix(b"data:")) for line in response if line.startswith(b"data:"))
