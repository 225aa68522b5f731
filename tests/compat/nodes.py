"""Nodes as processes, of today's code or of the release. Uses only the command line and the Redis protocol, so it runs on both."""

import json
import random
import socket
import subprocess
import sys
import threading
import time

import redis

HOST = "127.0.0.1"
DEADLINE_S = 60
_POLL_S = 0.05
_MAX_RESERVATIONS = 100
_reservations = []


def free_address():
    """A loopback address that nothing listens on, below the ports of outgoing connections so that a restarted node gets it again.

    A TCP port looks free while its node is not running. Holding the UDP port of the same number keeps other callers
    from choosing it, in any process.
    """
    for port in random.SystemRandom().sample(range(10_000, 12_000), 500):
        with socket.socket(type=socket.SOCK_DGRAM) as reservation, socket.socket() as probe:
            try:
                reservation.bind((HOST, port))
                probe.bind((HOST, port))
            except OSError:
                continue
            _reservations.append(reservation.detach())
        if len(_reservations) > _MAX_RESERVATIONS:
            socket.close(_reservations.pop(0))
        return f"{HOST}:{port}"
    raise OSError("no free port")


def wait_until(what, probe):
    """The first true result of `probe`. A node that cannot answer yet counts as false."""
    deadline, error = time.monotonic() + DEADLINE_S, None
    while time.monotonic() < deadline:
        try:
            if found := probe():
                return found
        except redis.RedisError as raised:
            error = raised
        threading.Event().wait(_POLL_S)
    raise TimeoutError(f"waited {DEADLINE_S} s for {what}; last error: {error}")


def call(address, *requests):
    """The unconverted replies to requests that are sent on one new connection. A request is a list, or text that is split at spaces."""
    host, _, port = address.partition(":")
    connection = redis.Connection(host=host, port=int(port), socket_timeout=DEADLINE_S, protocol=2)
    try:
        replies = []
        for request in requests:
            connection.send_command(*(request.split() if isinstance(request, str) else request))
            replies.append(connection.read_response())
        return replies
    finally:
        connection.disconnect()


class NodeProcess:
    """One node with its files below `directory`. It can be stopped, and started again from another source. A context manager."""

    def __init__(self, directory, name="n1"):
        self.name = name
        self.data_dir = directory / name
        self.log_path = directory / f"{name}.log"
        self.client, self.peer, self.admin = free_address(), free_address(), free_address()
        self.process = None

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self, *options, release=None):
        """Start the node, from `release` if one is given. Returns at once."""
        places = [
            "--name",
            self.name,
            "--data-dir",
            self.data_dir,
            "--client",
            self.client,
            "--peer",
            self.peer,
            "--admin",
            self.admin,
        ]
        command = [
            sys.executable,
            "-m",
            "raftkv",
            "node",
            *places,
            "--log-format",
            "json",
            "--stop-at-end-of-input",
            *options,
        ]
        with self.log_path.open("ab") as log:
            source = release.options() if release else {}
            self.process = subprocess.Popen(
                list(map(str, command)), stdin=subprocess.PIPE, stdout=log, stderr=log, **source
            )

    def start_alone(self, *options):
        """Start the node as a cluster of one, and wait until it serves."""
        self.start("--cluster", f"{self.name}={self.peer}", *options)
        self.wait_until_serving()
        wait_until("a machine version", lambda: self.status().get("machine_version", 0) is not None)

    def wait_until_serving(self):
        """Wait until the node answers a linearizable read, so that it has every acknowledged write."""

        def serves():
            assert self.process.poll() is None, f"{self.name} exited:\n{self.log_path.read_text()}"
            return self.call("EXISTS nothing") == 0

        wait_until(f"{self.name} to serve", serves)

    def lead(self):
        """Make this node the leader."""

        def leads():
            if self.status()["leader"] != self.name:
                self.call(f"RAFTKV.TRANSFER {self.name}")
            return self.status()["leader"] == self.name

        wait_until(f"{self.name} to lead", leads)

    def stop(self):
        """Shut the node down gracefully."""
        self.process.stdin.close()
        assert self.process.wait(DEADLINE_S) == 0, self.log_path.read_text()

    def kill(self):
        """End the node as a crash would."""
        if self.process is not None:
            self.process.kill()
            self.process.wait(DEADLINE_S)
            self.process.stdin.close()

    def call(self, request):
        """The reply to one request."""
        return call(self.client, request)[0]

    def status(self):
        """The cluster as this node sees it."""
        return json.loads(self.call("RAFTKV.STATUS"))

    def own_status(self):
        """This node's row of `status`."""
        return next(row for row in self.status()["nodes"] if row["name"] == self.name)

    def events(self):
        """Everything that the node has logged, over all its starts."""
        return [
            json.loads(line)
            for line in self.log_path.read_text().splitlines()
            if line.startswith("{") and line.endswith("}")
        ]


def command_line(*arguments, release=None):
    """Run `raftkv` with these arguments, from `release` if one is given; the completed process."""
    command = [sys.executable, "-m", "raftkv", *map(str, arguments)]
    source = release.options() if release else {}
    return subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=DEADLINE_S, check=False, **source
    )
