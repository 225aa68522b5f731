"""The programs that the operator runs. They also run on older releases, so they import nothing from the tests.

    programs.py embedded JSON     a `raftkv.Node` with these arguments
    programs.py syncobj JSON      a replicated set; HTTP GET /KEY at `admin` adds a key, and lists them all
    programs.py reader JSON       a read-only node, which prints that set and ends
    programs.py inside NAME ...   one of these, in the network namespace NAME

A program logs as `raftkv node` does, and exits when its node has stopped.
"""

import ctypes
import gc
import json
import os
import pkgutil
import signal
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import structlog
from pysyncobj import syncobj_admin

import raftkv_cli.commands.diagnosis
import raftkv_cli.commands.member
import raftkv_cli.commands.status  # noqa: F401 # loaded once, for all forked commands
from raftkv import Node
from raftkv.errors import RaftkvError
from raftkv.objects.syncobj import SyncObj, SyncObjConf, SyncObjException, replicated
from raftkv.server.process.signals import unblock_stop_signals
from raftkv_cli.__main__ import main as raftkv_command

LIFETIME_SECONDS = 3600
CALL_SECONDS = 10
CLONE_NEWNET = 0x40000000


def poll(probe, timeout_s, interval_s):
    """Return whether `probe` becomes true in time. The product's own function is in another module in older releases."""
    deadline_s = time.monotonic() + timeout_s
    while not (is_done := probe()) and time.monotonic() < deadline_s:
        threading.Event().wait(interval_s)
    return is_done


def watch(probe):
    """Run until `probe` raises, or the parent process has ended."""
    parent = os.getppid()
    poll(lambda: probe() and os.getppid() != parent, LIFETIME_SECONDS, 0.1)


def embedded(**arguments):
    node = Node(**arguments, timeout=LIFETIME_SECONDS)
    try:
        node.start(serving=False)
        watch(lambda: node.client is not None)
    finally:
        node.close()


class Keys(SyncObj):
    def __init__(self, own, others, **conf):
        super().__init__(own, others, SyncObjConf(dynamicMembershipChange=True, **conf))
        self.keys = set()

    @replicated
    def add(self, key):
        self.keys.add(key)
        return sorted(self.keys)


def syncobj(admin, **arguments):
    keys = Keys(**arguments)

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            try:
                code, text = 200, " ".join(keys.add(self.path[1:], sync=True, timeout=CALL_SECONDS))
            except SyncObjException as error:
                code, text = 503, repr(error)
            self.send_response_only(code)
            self.end_headers()
            self.wfile.write(text.encode())

    def runs():
        engine = keys._SyncObj__engine
        if engine.member._runs and (error := engine.member.ended) is not None:
            raise error
        return True

    host, port = admin.split(":")
    threading.Thread(target=ThreadingHTTPServer((host, int(port)), Handler).serve_forever, daemon=True).start()
    try:
        keys.waitBinded()
        watch(runs)
    finally:
        keys.destroy_synchronous()


def reader(others):
    keys = Keys(None, others)
    try:
        if poll(keys.isReady, CALL_SECONDS, 0.05):
            sys.stdout.write(f"keys: {' '.join(keys.keys)}\n")
    finally:
        keys.destroy_synchronous()


def enter(namespace):
    with open(f"/run/netns/{namespace}", "rb") as file:
        if ctypes.CDLL(None, use_errno=True).setns(file.fileno(), CLONE_NEWNET):
            raise OSError(ctypes.get_errno(), f"cannot enter the network namespace {namespace}")


def main():
    """Run the program that the first argument names. The fork server also runs the two commands this way."""
    name = sys.argv.pop(1)
    if name == "inside":
        enter(sys.argv.pop(1))
        name = sys.argv.pop(1)
    if name in ("raftkv", "syncobj_admin"):
        return raftkv_command() if name == "raftkv" else syncobj_admin.main()
    structlog.configure(
        [
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper("iso"),
            structlog.processors.JSONRenderer(),
        ],
        wrapper_class=structlog.make_filtering_bound_logger(20),
        logger_factory=structlog.WriteLoggerFactory(sys.stderr),
    )
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    unblock_stop_signals()
    try:
        return {"embedded": embedded, "syncobj": syncobj, "reader": reader}[name](**json.loads(sys.argv[1]))
    except (RaftkvError, SyncObjException) as error:
        structlog.get_logger().error("node_cannot_run", reason=f"{error} {error.__cause__ or ''}")
        sys.exit(1)


if mutant := os.environ.get("OPERATOR_MUTANT"):
    import pytest

    pkgutil.resolve_name(mutant)(pytest.MonkeyPatch())
gc.freeze()  # or each forked command would copy and collect all of this as it ends
if __name__ == "__main__":
    main()
