"""The nodes of one disaster, their clients, and the operators' commands."""

import io
import shlex
import sys
from itertools import count

from raftkv.client.direct import DirectConnection
from raftkv.errors import RaftkvError
from raftkv.server.server import Server
from raftkv_cli.main import main
from tests.server_sim import log
from tests.server_sim.disasters.history import SPARES_CLUSTER, STAYS_STOPPED, STOPS_MAJORITY, History
from tests.server_sim.hosts import SECRET, Host
from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER, Fiber, Process, current_process

POLL_S = 0.1
DEADLINE_S = 60
STOP_S = 12
TIMEOUT_S = 6
"""The commands' --timeout."""


class _Output(io.StringIO):
    """Sends what a command prints to the log."""

    def write(self, text):
        if text.strip():
            log.note(current_process().name, text.strip())
        return super().write(text)


class Command(Process):
    """A run of the real command line on `machine`. `code` is its exit code, or None."""

    def __init__(self, name, machine, words):
        super().__init__(name, machine)
        self.code = None
        log.note(name, f"raftkv {shlex.join(words)}")
        Fiber(self, lambda: self._main(words))

    def _main(self, words):
        try:
            main(words, "raftkv")
        except SystemExit as end:
            self.code = end.code or 0
        log.note(self.name, f"exits with {self.code}")
        self.kill()

    def kill(self):
        self.is_alive = False
        tcp.end_process(self, closes=True)


class Site:
    """`voters` hosts that wait for `raftkv bootstrap`, and `standbys` that join them."""

    def __init__(self, root, rng, voters, standbys, *, has_backup):
        self.rng, self.history, self.own_machine = rng, History(), current_process().machine
        self._clients, self._keys = current_process(), (f"k{number}" for number in count(1))
        self.hosts = [new_host(number, root) for number in range(1, voters + standbys + 1)]
        self.voters, self.standbys = self.hosts[:voters], self.hosts[voters:]
        self.listed = self.voters
        """The hosts in the commands' --cluster."""
        self.join = None
        """The commands' --join, in place of that."""
        self.has_held = False
        """Whether a node has ever been held."""
        self.location = root / "backups" if has_backup else None
        self._secret = root / "secret"
        self._secret.write_bytes(SECRET)
        for host in self.voters:
            host.settings = {
                "cluster": {one.name: one.peer for one in self.voters},
                "initial_cluster_state": "existing",
            }
        for host in self.standbys:
            host.settings = {"join": self.voters[0].peer, "standby": True}
        if has_backup:
            self.location.mkdir()
            for host in self.hosts:
                host.settings["backup_to"], host.tuning["backup_log_ms"] = str(self.location), 500
        sys.stdout = sys.stderr = _Output()
        self._watch_holds()

    def _watch_holds(self):
        reopen = Server._reopen

        def watched(server):
            if (node := current_process().node) and node.leader:
                self.history.violate(SPARES_CLUSTER, f"{current_process().name} is held, although it has a leader")
            reopen(server)

        Server._reopen = watched

    def wait(self, probe, timeout_s=DEADLINE_S, poll_s=POLL_S):
        end_s = SCHEDULER.now_s + timeout_s
        while True:
            for host in self.hosts:
                self.history.observe(host)
            if self.history.verdict:
                raise self.history.verdict
            if (found := probe()) or SCHEDULER.now_s >= end_s:
                return found
            SCHEDULER.block(poll_s)

    def pause(self, seconds):
        self.wait(lambda: False, seconds)

    # Rules.

    def require(self, is_kept, rule, text):
        if not is_kept:
            self.history.violate(rule, text)
            self.pause(0)

    def require_writes_of(self, witnesses):
        """Check that the newest epoch has each write that one of `witnesses` or the backup had."""
        before_read = dict(self.history.acknowledged)  # the clients go on writing
        keys = self.wait(lambda: (leader := self.leader()) and self.call(leader, "SMEMBERS", "keys"))
        self.history.check_keys(before_read, {key.decode() for key in keys}, witnesses)
        self.pause(0)

    def require_stop(self, former, present):
        """Check that the hosts `former` leave the first epoch, also after a restart while the `present` ones are down."""

        def is_former(host):
            return host.node and host.node.cluster_id == self.history.epochs[0] and host.node.end_index

        has_stopped = self.wait(lambda: not any(map(is_former, former)), STOP_S)
        self.require(has_stopped, STOPS_MAJORITY, "the former majority still runs")
        stopped = [host for host in former if not host.process]
        self.kill(*present)
        self.start(*stopped)
        self.require(not self.wait(lambda: any(map(is_former, stopped)), 2), STAYS_STOPPED, "a stopped node runs again")
        self.start(*present)

    # Nodes.

    def held(self):
        servers = {host: host.process.server for host in self.hosts if host.process}
        return [host for host, server in servers.items() if "takes part in a recovery" in str(server.obstacle())]

    def start(self, *hosts):
        for host in hosts:
            if not host.process:
                log.note("operator", f"starts {host.name}")
                host.start(self)

    def kill(self, *hosts):
        for host in hosts:
            log.note("operator", f"kills {host.name}")
            self.history.observe(host)
            host.end_process()

    def restart_without_backup(self, host):
        """Later starts have the usual settings again."""
        settings, tuning = host.settings, host.tuning
        host.settings, host.tuning = {key: value for key, value in settings.items() if key != "backup_to"}, {}
        self.kill(host)
        self.start(host)
        host.settings, host.tuning = settings, tuning

    def wipe(self, *hosts):
        self.kill(*hosts)
        for host in hosts:
            host.wipe()
            self.history.forget(host)

    def separate(self, machines, others):
        NETWORK.dropped |= {pair for one in machines for other in others for pair in ((one, other), (other, one))}

    def logged(self, host, event, fields):
        if event == "role_changed" and fields["role"] == "leader":
            self.history.elected(host)
        elif event == "recovery_waiting":
            self.has_held = True
        elif event == "node_listening":
            Fiber(self._clients, lambda process=host.process: self._keep_writing(host, process))
        elif event in ("foreign_error", "node_failed", "node_cannot_run") or "traceback" in fields:
            self.history.verdict = RuntimeError(f"{host.name} has failed: {fields}")

    def exited(self, host):
        errors = host.process.errors
        host.end_process(has_closed=not errors)
        host.last_error = " ".join(errors)

    def leader(self):
        """Return the host that leads the newest epoch, once it has committed an entry."""
        for host in self.hosts:
            node = host.node
            is_current = node and node.is_running and [node.cluster_id] == self.history.epochs[-1:]
            if is_current and node.leader == host.name and node.committed.term == node.term:
                return host
        return None

    # Clients.

    def _keep_writing(self, host, process):
        node = host.node
        while host.process is process and host.node is node:
            self.write(host)
            SCHEDULER.block(3 * self.rng.random())

    def write(self, host):
        """Return whether the node has acknowledged a new key."""
        key, node = next(self._keys), host.node
        if node is None or self.call(host, "SADD", "keys", key) is None or host.node is not node:
            return False
        log.note("client", f"{host.name} has acknowledged {key}")
        self.history.note_write(key, node)
        return True

    def call(self, host, *words):
        try:
            with DirectConnection(str(host.client), timeout_s=TIMEOUT_S) as connection:
                return connection.call(*words)
        except RaftkvError:
            return None

    # Commands.

    def command(self, *words, name="command", machine=None):
        members = ",".join(f"{host.name}={host.peer}" for host in self.listed)
        nodes = ("--join", self.join) if self.join else ("--cluster", members)
        options = *nodes, "--secret-file", self._secret, "--timeout", TIMEOUT_S
        return Command(name, machine or self.own_machine, [str(word) for word in (*words, *options)])

    def check(self, name, host):
        """Return the exit code of `raftkv NAME` at `host`, and what it has printed."""
        printed = sys.stdout.tell()
        code = self.finish(Command(name, self.own_machine, [name, "--server", str(host.client)]))
        return code, sys.stdout.getvalue()[printed:]

    def finish(self, command):
        assert self.wait(lambda: not command.is_alive, 2 * DEADLINE_S), "the command does not end"
        return command.code


def new_host(number, root, name=None):
    label = f"n{number}"
    host = Host(label, (), root, NETWORK.add_machine(f"192.0.2.{number}"), host_name=f"{label}.test")
    host.name = name or label
    host.move_to(host.address)
    return host
