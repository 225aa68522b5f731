"""Real Redis servers with replicas, Sentinel or a cluster bus, and a tunnel to any server."""

import select
import shutil
import socket
import socketserver
import subprocess
import threading
from contextlib import contextmanager, suppress

from raftkv_bench import resp
from raftkv_cli.devcluster.processes import Ports
from tests.waiting import DEADLINE_SECONDS, wait_until


class Server:
    """A redis-server on free ports, with a settings file of `lines`. `{peer}` in one stands for a second port."""

    def __init__(self, directory, lines, arguments):
        ports = Ports.free(1)
        self.port, self.peer_port = ports.client[0], ports.peer[0]
        self.address = f"127.0.0.1:{self.port}"
        self.url = f"redis://{self.address}"
        directory.mkdir()
        lines = [f"port {self.port}", "bind 127.0.0.1", *(line.format(peer=self.peer_port) for line in lines)]
        (directory / "redis.conf").write_text("\n".join(lines) + "\n")
        self._directory, self._arguments = directory, arguments
        self.start()

    def start(self):
        command = [shutil.which("redis-server"), self._directory / "redis.conf", *self._arguments]
        self.process = subprocess.Popen(command, cwd=self._directory, stdout=subprocess.DEVNULL)
        wait_until("the server", lambda: resp.ask(self.port, b"PING") == b"+PONG")

    def kill(self):
        self.process.kill()
        self.process.wait()

    def call(self, *words):
        return resp.call(self.port, *(word if isinstance(word, bytes) else str(word).encode() for word in words))

    def follow(self, master):
        """Become a replica of `master`, and wait until it receives that server's writes."""
        self.call("REPLICAOF", "127.0.0.1", master.port)
        wait_until("the replica", lambda: b"port=%d,state=online" % self.port in master.call("INFO", "replication"))
        master.call("PUBLISH", "any", "message")
        offset = master.call("ROLE")[1]
        wait_until("the replica's offset", lambda: self.call("ROLE")[4] >= offset)


class Servers:
    """Starts servers under `directory`. Call `close` at the end."""

    def __init__(self, directory):
        self._directory, self._started = directory, []

    def close(self):
        for server in self._started:
            server.kill()

    def _start(self, lines, *arguments):
        self._started.append(Server(self._directory / f"redis-{len(self._started)}", lines, arguments))
        return self._started[-1]

    def redis(self, *lines):
        return self._start(['save ""', "repl-diskless-sync-delay 0", *lines])

    def replicated(self, replicas=1, *lines):
        """Return a master and its replicas."""
        master, *others = servers = [self.redis(*lines) for _ in range(1 + replicas)]
        for other in others:
            other.follow(master)
        return servers

    def sentinel(self, master):
        """Return a Sentinel that knows a replica of `master`, under the name "main"."""
        sentinel = self._start([f"sentinel monitor main 127.0.0.1 {master.port} 1"], "--sentinel")
        wait_until("Sentinel", lambda: any(b"ok" in one for one in sentinel.call("SENTINEL", "REPLICAS", "main")))
        return sentinel

    def cluster(self, count):
        """Return the nodes of a Redis Cluster, of which the first has all slots."""
        first, *others = nodes = [self.redis("cluster-enabled yes", "cluster-port {peer}") for _ in range(count)]
        first.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        for other in others:
            other.call("CLUSTER", "MEET", "127.0.0.1", first.port, first.peer_port)

        def has_joined(node):
            known = node.call("CLUSTER", "NODES")
            return b"state:ok" in node.call("CLUSTER", "INFO") and known.count(b"master") == count

        wait_until("the cluster", lambda: all(map(has_joined, nodes)))
        return nodes


@contextmanager
def tunnel(target):
    """Yield an address that forwards connections to `target`, as `ssh -L` does."""

    class Forward(socketserver.BaseRequestHandler):
        def handle(self):
            with suppress(OSError), socket.create_connection((target.host, target.port)) as far:
                other = {self.request: far, far: self.request}
                while ready := select.select(list(other), [], [], DEADLINE_SECONDS)[0]:
                    if not (data := ready[0].recv(1 << 16)):
                        return
                    other[ready[0]].sendall(data)

    class Listener(socketserver.ThreadingTCPServer):
        daemon_threads, request_queue_size = True, 128

    with Listener(("127.0.0.1", 0), Forward) as listener:
        threading.Thread(target=listener.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield f"127.0.0.1:{listener.server_address[1]}"
        finally:
            listener.shutdown()
