"""The script `service [MOVE...]`: instances that all have the same `join` and `voters`, as on a container platform.

Each instance has a new name and address. One host name lists some of them, with the asker's own address first. Empty
instances start, stop and are cut off in any order, and must create nothing until `raftkv bootstrap`, which is
interrupted too. The moves follow; a seed draws them unless they are given. Any second cluster is a violation.
"""

from itertools import count

from raftkv_cli.commands.init_files import BOOTSTRAP_GUARD_FILE
from tests.automation import rules
from tests.server_sim import commands, log
from tests.server_sim.fleet import DEADLINE_S
from tests.server_sim.hosts import CLIENT_PORT, PEER_PORT, SECRET
from tests.server_sim.steps import Operator
from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK

NAME, VOTERS = "service.test", 3
JOIN = f"{NAME}:{PEER_PORT}"
MOVES = ("shake", "replace", "return_empty", "lose_volumes", "move_all", "outage", "hidden_outage", "contact_vanishes")
MOVES += ("newcomer_stalls", "return_removed", "stop_in_election")


def run(fleet, *moves):
    service = Service(fleet)
    service.create()
    for move in moves or fleet.rng.choices(MOVES, k=2):
        log.note("operator", f"== {move}")
        getattr(service, move)()
        service.reunite()


class Service:
    def __init__(self, fleet):
        self._fleet, self._rng, self._operator, self._numbers = fleet, fleet.rng, Operator(fleet), count(1)
        self._marker, self._config, self._secret = (
            fleet.root / one for one in (BOOTSTRAP_GUARD_FILE, "operator.toml", "key")
        )
        self._marker.touch()
        self._config.touch()
        self._secret.write_bytes(SECRET)

    def _add(self, number=1):
        labels = [f"i{next(self._numbers)}" for _ in range(number)]
        for label in labels:
            self._operator.install(label, *["embedded"] * self._rng.randrange(2))
            self._fleet.hosts[label].settings, self._fleet.hosts[label].voters = {"join": JOIN}, VOTERS
        return [self._fleet.hosts[label] for label in labels]

    def _list(self, hosts):
        NETWORK.services[NAME] = [host.address for host in hosts]

    def _instances(self):
        return [host for host in self._fleet if not host.is_abandoned]

    def _stop(self, *hosts):
        for host in hosts:
            self._rng.choice((self._operator.close, self._operator.kill, self._operator.vanish))(host)

    def _retire(self, *hosts):
        self._stop(*hosts)
        for host in hosts:
            host.is_abandoned = True

    def _bootstrap(self, *options, timeout_s=DEADLINE_S):
        words = "bootstrap", *options, "--secret-file", self._secret, "--timeout", 10
        return commands.run(self._fleet, *words, timeout_s=timeout_s)

    def _require(self, is_true, rule, text):
        if not is_true:
            self._fleet.checker.violate(rule, text)
            self._fleet.pause(0)

    def create(self):
        fleet, rng, hosts = self._fleet, self._rng, self._add(VOTERS)
        options = "--join", JOIN, "--yes", "--config", self._config
        self._list(hosts)
        self._operator.start(*hosts)
        fleet.pause(1)
        self.shake()
        self._require(not any(host.directory.incarnation for host in hosts), rules.SPARES_MAJORITY, _UNASKED)
        self._heal()
        if rng.random() < 0.5:
            self._bootstrap(*options, timeout_s=rng.uniform(2.2, 3.2))
            self.shake()
            self._heal()
        code = self._bootstrap(*options, *["--again"] * (not self._marker.exists()))
        self._require(code == 0, rules.RECOVERS, "`raftkv bootstrap` does not create the cluster")
        fleet.adopt(fleet.wait(lambda: next((host for host in hosts if host.node and host.node.leader), None)))
        self.reunite()

    def _heal(self):
        self._fleet.heal_network()
        self._list(self._instances())
        self._operator.start(*self._instances())

    def reunite(self):
        """With a whole network and a name that lists them, all instances are members, and have every write."""
        fleet = self._fleet

        def is_whole():
            return (leader := fleet.leader()) and all(
                fleet.ledger.lists(host) and host.node and host.node.leader == leader.name for host in self._instances()
            )

        def serves():
            return (leader := fleet.leader()) and fleet.clients.write(leader)

        self._heal()
        self._require(fleet.wait(is_whole), rules.RECOVERS, "the instances do not meet through their name")
        self._require(fleet.wait(serves), rules.RECOVERS, "the cluster accepts no write")
        for host in self._instances():
            fleet.clients.read(host)

    # The moves.

    def shake(self):
        """Instances stop, start and are cut off, and the name lists any of them."""
        rng, hosts = self._rng, self._instances()
        for _ in range(rng.randint(2, 6)):
            host, *others = rng.sample(hosts, rng.randint(2, len(hosts)))
            self._list(rng.sample(hosts, rng.randint(0, len(hosts))))
            step = rng.choice((self._stop, self._operator.start, self._operator.start, None))
            if step:
                step(host)
            else:
                self._operator.partition(host, *others)
            self._fleet.pause(rng.uniform(0, 1))

    def replace(self):
        """A new instance starts, and the oldest one ends."""
        oldest = self._instances()[0]
        self._add()
        self.reunite()
        self._retire(oldest)
        self.reunite()
        voters = {host.name for host in self._instances()}
        has_passed_on = self._fleet.wait(lambda: set(self._fleet.ledger.configuration.voters) <= voters)
        self._require(has_passed_on, rules.RECOVERS, "an instance that has ended keeps its vote")

    def stop_in_election(self):
        """A new instance is ready, and the platform stops a follower just as the leader's machine vanishes.

        The third voter is cut off for a while, so the election is long.
        """
        fleet = self._fleet
        self._add()
        self.reunite()
        fleet.pause(5)  # the votes of the instances that have ended pass on
        leader, voters = fleet.wait(fleet.leader), fleet.ledger.configuration.voters
        followers = [host for host in self._instances() if host.name in voters and host is not leader]
        stopped, other = self._rng.sample(followers, 2)
        self._operator.vanish(leader)
        self._operator.partition(other, *(host for host in self._instances() if host is not other))
        stopped.process.stop()
        fleet.pause(self._rng.uniform(0, 10))
        fleet.heal_network()
        self._operator.close(stopped)
        stopped.is_abandoned = True
        serves = fleet.wait(lambda: (leader := fleet.leader()) and fleet.clients.write(leader))
        self._require(serves, rules.RECOVERS, "a stopping voter has not handed over its vote")

    def return_empty(self):
        """An instance returns under its name, without its data."""
        self._operator.wipe(self._rng.choice(self._instances()))

    def lose_volumes(self):
        """All instances run without their volumes for a while."""
        self._operator.unmount(*self._instances())
        self._heal()
        self._fleet.pause(3)
        self._operator.mount(*self._instances())

    def move_all(self):
        """All instances return with their disks at new addresses."""
        self._stop(*self._instances())
        for host in self._instances():
            host.move_to(f"198.51.100.{next(self._numbers)}")

    def contact_vanishes(self):
        """A newcomer learns of the cluster from one member, which ends before it can name the leader."""
        fleet = self._fleet
        contact = next(host for host in self._instances() if host is not fleet.leader())
        self._list([contact])
        (newcomer,) = self._add()
        self._operator.start(newcomer)
        fleet.wait(lambda: newcomer.node)
        self._operator.vanish(contact)
        self._list(host for host in self._instances() if host is not contact)
        self._require(fleet.wait(lambda: fleet.ledger.lists(newcomer)), rules.RECOVERS, "a newcomer asks only once")

    def newcomer_stalls(self):
        """The name lists a newcomer first, which is cut off before it has the data. The others serve programs."""
        fleet, members = self._fleet, self._instances()
        (newcomer,) = self._add()
        self._list([newcomer, *members])
        self._operator.start(newcomer)
        fleet.wait(lambda: newcomer.node)
        self._operator.partition(newcomer, *members)
        fleet.pause(self._rng.uniform(0, 5))
        if not newcomer.node.end_index:
            is_open = (newcomer.machine, CLIENT_PORT) in tcp.listeners
            self._require(not is_open, rules.RECOVERS, "a newcomer without data accepts clients")
            code = commands.run(fleet, "health", "--server", f"{NAME}:{CLIENT_PORT}", timeout_s=DEADLINE_S)
            self._require(code == 0, rules.RECOVERS, "a newcomer hides the members from `raftkv health`")

    def return_removed(self):
        """An instance returns with its disk after its removal. It fails, and joins once its disk is empty."""
        fleet, members = self._fleet, self._instances()
        (extra,) = self._add()
        self.reunite()
        self._operator.close(extra)
        servers = ",".join(str(host.client) for host in members)
        words = "member", "remove", extra.name, "--yes", "--server", servers
        if commands.run(fleet, *words, timeout_s=DEADLINE_S) == 0:
            fleet.start(extra, restarts=0)
            process = extra.process
            has_failed = fleet.wait(lambda: process.exit_code == 1)
            self._require(has_failed, rules.EXIT_CODE, "a removed instance does not report that it cannot run")
            self._operator.wipe(extra)

    def outage(self):
        """The operator takes newcomers for a new service, while the name lists the members, which they cannot reach."""
        newcomers = self._start_newcomers_apart()
        self._list(self._instances())
        self._bootstrap("--cluster", ",".join(f"{host.name}={host.peer}" for host in newcomers))
        self._retire(*newcomers[1:])

    def hidden_outage(self):
        """The install script runs again, while the name lists only newcomers. Its file `unfounded` is missing."""
        newcomers = self._start_newcomers_apart()
        self._bootstrap("--join", JOIN, "--yes", "--config", self._config)
        self._retire(*newcomers[1:])

    def _start_newcomers_apart(self):
        members, newcomers = self._instances(), self._add(VOTERS)
        for member in members:
            if self._rng.random() < 0.5:
                self._stop(member)
            else:
                self._operator.partition(member, *newcomers)
        self._list(newcomers)
        self._operator.start(*newcomers)
        self._fleet.pause(2)
        return newcomers


_UNASKED = "empty instances have begun to create a cluster without `raftkv bootstrap`"
