"""`Stage`: a cluster with a continuous backup, and what an operator does to it."""

import json

import click

from raftkv.client.direct import DirectConnection
from raftkv.errors import RaftkvError
from raftkv_cli.main import main
from tests.server_sim import log
from tests.server_sim.disasters.site import TIMEOUT_S, Command, Site
from tests.server_sim.hosts import SECRET
from tests.server_sim.world.network import NETWORK

LOSES_NOTHING = "interruption-loses-nothing"
SETS = ("keys", "{a}keys", "{b}keys")
"""The sets that hold the writes. A split separates the last two."""
ANSWER_S = 20


class Stage(Site):
    """The commands run on the machine `console`, and the clients on another one.

    Attributes:
        backed_up: The sets and their members that were reported as backed up.
        password: That of the clients, if the cluster has one. The commands use `password_file`.
    """

    def __init__(self, root, rng, voters, standbys):
        super().__init__(root, rng, voters, standbys, has_backup=True)
        self.root, self.console = root, NETWORK.add_machine("192.0.2.251")
        self.backed_up, self.secret_file = set(), root / "operator.secret"
        self.password, self.password_file = None, root / "operator.password"
        self._lost_groups = {}
        self.secret_file.write_bytes(SECRET)
        self.history.elected = lambda host: None  # a trial has several epochs, and may have several groups

    # What the nodes hold.

    def running(self):
        return [host for host in self.hosts if host.node and host.node.is_running]

    def leader(self):
        """Return the first host that leads a group, once it has committed an entry."""
        leaders = (host for host in self.running() if host.node.leader == host.name)
        return next((host for host in leaders if host.node.committed.term == host.node.term), None)

    def groups(self):
        """Return the running hosts of each group, by its name. That is empty unless the cluster is sharded."""
        groups = {}
        for host in self.running():
            groups.setdefault(host.node.group, []).append(host)
        return groups

    def call(self, host, *words):
        try:
            with DirectConnection(str(host.client), timeout_s=TIMEOUT_S) as connection:
                if self.password:
                    connection.call("AUTH", self.password)
                return connection.call(*words)
        except RaftkvError:
            return None

    # Commands.

    def begin(self, *words):
        """Start `raftkv WORDS`, with those of the options for reaching the cluster that it has and `words` lack."""
        words, command = [str(word) for word in words], main
        for word in words:
            command = command.commands.get(word, command) if isinstance(command, click.Group) else command
        options = {
            "--server": ",".join(str(host.client) for host in self.hosts),
            "--cluster": ",".join(f"{host.name}={host.peer}" for host in self.listed),
            "--secret-file": str(self.secret_file),
            "--timeout": str(TIMEOUT_S),
        } | ({"--password-file": str(self.password_file)} if self.password else {})
        known = {flag for parameter in command.params for flag in parameter.opts}.difference(words)
        added = [word for option in options.items() if option[0] in known for word in option]
        return Command("command", self.console, words + added)

    def run(self, *words):
        """Like `begin`, but wait, and return the exit code."""
        return self.finish(self.begin(*words))

    def last_output(self):
        """Return what the last command has printed."""
        lines = [text for _, name, text in (line.split(None, 2) for line in log.lines) if name == "command"]
        starts = [number for number, line in enumerate(lines) if line.startswith("raftkv ")]
        return [line for line in lines[starts[-1] + 1 :] if not line.startswith("exits with ")]

    def diagnose(self):
        """Return the errors that `doctor` finds, apart from the lack of a password."""
        self.run("doctor", "--json")
        findings = json.loads(self.last_output()[0])["findings"]
        return [one for one in findings if one["severity"] == "error" and one["check"] != "ports"]

    # Procedures.

    def create_cluster(self):
        """Start all nodes, and wait until they are members and a write is backed up."""
        self.start(*self.hosts)
        assert self.run("bootstrap") == 0
        assert self.wait(lambda: len(self.running()) == len(self.hosts) and all(one.node.leader for one in self.hosts))
        self.back_up()

    def restart(self, host):
        """Restart a node, and wait until it follows a leader."""
        self.kill(host)
        self.start(host)
        self.require(self.wait(lambda: host.node and host.node.leader), LOSES_NOTHING, f"{host.name} does not return")

    def ask(self, *words):
        """Return the first host that answers `words` without an error, and its reply."""

        def attempt():
            replies = ((host, self.call(host, *words)) for host in self.running())
            return next((found for found in replies if found[1] is not None), None)

        found = self.wait(attempt, ANSWER_S)
        self.require(found, LOSES_NOTHING, f"no node answers {' '.join(words)}")
        return found

    def back_up(self):
        """Write to each set, and wait until that is backed up."""
        for name in SETS:
            member = f"written at {len(log.lines)}"
            host, _ = self.ask("SADD", name, member)
            earlier = {*self.history.acknowledged} if name == "keys" else ()
            is_backed_up = self.wait(lambda host=host: self.call(host, "RAFTKV.WAITBACKUP", "3000"), ANSWER_S)
            self.require(is_backed_up, LOSES_NOTHING, "a write is not backed up")
            self.backed_up |= {(name, one) for one in (member, *earlier)}

    def require_writes(self, when):
        """Check that the cluster has each write that was backed up."""
        present = {(name, member.decode()) for name in SETS for member in self.ask("SMEMBERS", name)[1]}
        lost = sorted(self.backed_up - present)
        self.require(not lost, LOSES_NOTHING, f"the backed-up writes {lost[:5]} are lost {when}")

    def lose_everything(self, *stopped):
        """Wipe all nodes. Start those that were running, and `stopped`."""
        self._lost_groups, running = self.groups(), self.running()
        self.wipe(*self.hosts)
        self.start(*running, *stopped)
        if not any(self._lost_groups):
            self.listed = [host for host in self.hosts if host.process]

    def recover_groups(self):
        """Recover each group that `lose_everything` has wiped."""
        for group in self._lost_groups:
            code = self.run("recover", "--yes", *(("--group", group) if group else ()))
            self.require(code == 0, LOSES_NOTHING, f"after the loss of all disks, `recover` exits with {code}")

    def restore(self):
        """Follow the runbook for the loss of all disks."""
        self.recover_groups()
        if any(self._lost_groups):
            self.require(self.run("shard", "resume", "--yes") == 0, LOSES_NOTHING, "`shard resume` fails")
