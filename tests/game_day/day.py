"""What a game day has: the operator's directory, the machines, the backups, the application and a transcript."""

import itertools
import random
import socket
import textwrap
import time
from contextlib import suppress
from ipaddress import IPv4Address
from urllib.parse import quote

from raftkv.admin.cluster import Admin
from raftkv.errors import RaftkvError
from tests.game_day.ledger import Ledger
from tests.game_day.machines import Installation, Machine, settings_in, until
from tests.game_day.terminal import Terminal

FIRST_LOCATION = "s3://backups/raftkv"
"""The `backup_to` in the nodes' files."""


class Day:
    """`machines` are the members of the first group. `stack` ends what is started.

    The operator leaves out the commands of each step that has one of the phrases in `omitted`.
    """

    def __init__(self, root, stack, seed=0, omitted=()):
        self.root, self.stack, self.omitted = root, stack, omitted
        self.prod, self.client_toml = root / "prod", root / "prod/client.toml"
        self.operator_toml, self.location = root / "prod/operator.toml", FIRST_LOCATION
        """The location in force, as a page would write it."""
        self.installations, self.release = {}, "NEW"
        """By the names that the upgrade's page gives them. New machines get `release`."""
        self.installation = self.install("NEW")
        self.machines, self.second_group, self.copies = [], [], []
        self.random, self.numbers = random.Random(seed), itertools.count(1)
        self._machine_numbers, self._host_numbers = itertools.count(1), itertools.count(1)
        self._began_s = time.monotonic()
        for name in ("backups", "hosts"):
            (root / name).mkdir()
        self.terminal, self.ledger = Terminal(self), Ledger(self)

    @property
    def seconds(self):
        return time.monotonic() - self._began_s

    @property
    def all_machines(self):
        return self.machines + self.second_group

    @property
    def groups(self):
        return [group for group in (self.machines, self.second_group) if group]

    def path_of(self, location):
        return self.root / location.removeprefix("s3://")

    def install(self, release, tree=None):
        self.installations[release] = Installation(tree)
        self.stack.callback(self.installations[release].stop)
        return self.installations[release]

    def note(self, event, output=""):
        with (self.root / "transcript").open("a") as file:
            file.write(f"[{self.seconds:6.1f}] {event}\n{textwrap.indent(output, ' ' * 9 + '| ')}")

    def new_host(self):
        return str(IPv4Address("10.0.0.0") + next(self._host_numbers))

    def new_machine(self):
        return Machine(self, next(self._machine_numbers))

    def start_copy(self, words, directory, config=""):
        """Start a node that is no part of the cluster."""
        self.copies.append(
            self.installation.start(words, self.root / "copies.log", directory, {"RAFTKV_CONFIG": config})
        )
        self.stack.callback(self.copies[-1].kill)

    def stop_copies(self):
        while self.copies:
            copy = self.copies.pop()
            copy.kill()
            until("a copy to end", lambda copy=copy: copy.poll() is not None)

    def shuffled(self):
        return self.random.sample(self.machines, len(self.machines))

    def login(self, user):
        file = self.prod / ("password" if user == "default" else f"{user}.password")
        return f"{user}:{quote(file.read_text().strip(), safe='')}"

    def url(self, user="default", machines=None):
        servers = ",".join(machine.client for machine in machines or self.machines)
        return f"raftkvs://{self.login(user)}@{servers}?tls_ca={self.prod / 'ca.crt'}"

    def members(self, group=None):
        """Return the status of each member by its name, or nothing if no node answers."""
        with suppress(RaftkvError):
            return {node.name: node for node in Admin(self.url(machines=group)).status().nodes}
        return {}

    def role_of(self, machine):
        return getattr(self.members().get(machine.name), "role", None)

    def counts(self, machine):
        return getattr(self.members().get(machine.name), "counts", False)

    def is_listening(self, port):
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    def wait_for_voters(self):
        for group in self.groups:
            wanted = {machine.name: True for machine in group}
            until(
                f"{', '.join(wanted)} to be the members, and to count",
                lambda group=group, wanted=wanted: (
                    {name: one.counts for name, one in self.members(group).items()} == wanted
                ),
            )

    def followers_then_leader(self):
        leaders = [name for name, member in self.members().items() if member.role == "leader"]
        return self.second_group + sorted(self.machines, key=lambda machine: machine.name in leaders)

    def servers(self):
        return settings_in(self.client_toml)["server"].split(",")
