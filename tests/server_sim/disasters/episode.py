"""One disaster. A word of the script that is missing or "any" is drawn, and the seed is also the fault's step.

| loss | what happens |
|---|---|
| none | nothing, so the command must refuse |
| leaderless | a majority has its data, but its nodes cannot reach each other; the command must refuse |
| undeclared | a majority is cut off and serves, and the command gets no --lost; it must refuse |
| majority | a majority is wiped. The survivors lag by different amounts, and one of the wiped nodes may stay off |
| behind | the same, and the backup is ahead of every survivor |
| all | every node is wiped |
| unlisted | every voter is wiped, and a standby that the command does not list has the newest data, and cannot dial them. It is never drawn |
| cut-off | a majority is cut off and serves, and is declared lost. It returns after the command |
| moved | the nodes are replaced at new addresses; see `moved`, which takes the second word |
| service | a platform replaces the lost instances; see `service`, which takes the second word. It is never drawn |

| fault | what happens at the chosen step |
|---|---|
| none | nothing |
| command-crash | the command is killed, and the nodes must do the rest |
| cancel | the command is killed, and the operator cancels the recovery if that is still possible |
| node-crash | the node that takes the step, or else any, is killed and restarted |
| both-crash | the command is killed too, and the nodes must do the rest |
| straggler | the command is killed once the epoch has begun, and a node that has not joined stays off for a while |
| second-operator | the sender pauses, and another begins, which may not reach one of the nodes |
| rival | another command begins at the same time, and each reaches a node that the other does not |
| return | the sender pauses, and a majority that was cut off returns |
| peer-crash and so on | the peer that the command or a node dials next fails, in one of the ways of `peer_faults` |
"""

import re
import sys
from random import Random

from tests.server_sim import log, peer_faults
from tests.server_sim.disasters import history as rules
from tests.server_sim.disasters import moved, service, sharded
from tests.server_sim.disasters.interruptions import Steps
from tests.server_sim.disasters.site import Site
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

REFUSED = ("none", "leaderless", "undeclared")
LOSSES = (*REFUSED, *("majority",) * 7, "behind", "all", "all", *("cut-off",) * 4, "moved", "moved")
FAULTS = {
    "none": 1,
    "command-crash": 13,
    "cancel": 11,
    "node-crash": 149,
    "both-crash": 149,
    "straggler": 1,
    "second-operator": 11,
    "rival": 1,
    "return": 7,
} | {f"peer-{fault}": 59 for fault in peer_faults.SECONDS}
"""About how many steps each fault can strike at."""
ONLY_AFTER = {"return": "cut-off", "rival": "all", "straggler": "majority"}
REPEATS = 3
COMPLETION_S = 30


def run(seed, root, loss="any", fault="any"):
    """Raises `Violation`."""
    # While the seeds sweep over the dials of a recovery, the disaster stays the same.
    rng = Random(f"disaster {seed // FAULTS[fault] if fault.startswith('peer-') else seed}")
    if loss == "sharded":
        sharded.run(root, rng)
        return
    loss = rng.choice(LOSSES) if loss == "any" else loss
    if loss in ("moved", "service"):
        (moved if loss == "moved" else service).run(root, rng, fault)
        return
    if fault == "any":
        fault = rng.choice([one for one in (*FAULTS, "node-crash") if ONLY_AFTER.get(one, loss) == loss])
    log.note("operator", f"== disaster {loss} {fault}")
    voters, standbys = rng.choice((3, 3, 3, 5)), int(rng.random() < 0.25 or loss == "unlisted")
    site = Site(root, rng, voters, standbys, has_backup=loss in ("all", "behind", "unlisted") or rng.random() < 0.5)
    Episode(site, loss, fault, 1 + seed % FAULTS[fault]).run()


class Episode:
    def __init__(self, site, loss, fault, step):
        self._site, self._history, self._rng = site, site.history, site.rng
        self._loss, self._fault, self._step = loss, fault, step
        self._words = ["backup", "restore", site.location, "--yes"] if loss == "all" else ["recover", "--yes"]
        self._witnesses = list(site.hosts)
        """The hosts that every operator reaches, so that nothing which they have may be lost."""
        self._cut_off, self._commands, self._has_struck = [], [], False

    def run(self):
        site = self._site
        self._create_cluster()
        self._lose()
        if self._loss in REFUSED:
            self._expect_refusal()
        elif self._loss == "unlisted":
            code = site.finish(site.command(*self._words))
            self._site.require(
                code == 1, rules.KEEPS_WRITES, f"the command exits with {code}, and has not asked the standby"
            )
            site.listed = site.hosts
            self._heal()
            self._recover()
        else:
            self._recover()
        self._check_result()

    # Before the command.

    def _create_cluster(self):
        site = self._site
        site.start(*site.hosts)
        assert site.finish(site.command("bootstrap")) == 0
        assert site.wait(self._is_whole)
        self._write()

    def _is_whole(self):
        site, leader = self._site, self._site.leader()
        configuration = leader and leader.node.configuration
        return (
            leader
            and (set(configuration.voters), configuration.outgoing) == ({host.name for host in site.voters}, ())
            and set(configuration.standbys) == {host.name for host in site.standbys}
            and all(host.node and host.node.leader == leader.name for host in site.hosts)
            and all(
                member.incarnation == site.hosts[int(member.id[1:]) - 1].node.incarnation
                for member in configuration.members
            )
        )

    def _write(self, *, is_backed_up=True):
        site = self._site
        assert site.wait(lambda: (leader := site.leader()) and site.write(leader))
        if site.location and is_backed_up:
            keys = set(self._history.acknowledged)
            assert site.wait(lambda: (leader := site.leader()) and site.call(leader, "RAFTKV.WAITBACKUP", "3000"))
            self._history.backed_up = keys

    def _lose(self):
        site, rng = self._site, self._rng
        voters = rng.sample(site.voters, len(site.voters))
        survivors, majority = voters[: len(voters) // 2], voters[len(voters) // 2 :]
        if self._loss == "leaderless":
            for host in site.hosts:
                site.separate([host.machine], [other.machine for other in site.hosts if other is not host])
        elif self._loss == "all":
            site.wipe(*site.hosts)
        elif self._loss == "unlisted":
            self._write(is_backed_up=False)
            site.pause(0.1)
            site.wipe(*site.voters)
            site.kill(*site.standbys)  # so that it forgets their addresses
            NETWORK.hidden |= {(one.machine, host.host_name) for one in site.standbys for host in site.voters}
        elif self._loss == "behind":
            site.kill(*survivors, *site.standbys)
            self._write()
            site.wipe(*majority)
        elif self._loss == "majority":
            for host in rng.sample([*survivors, *site.standbys], len(survivors) + len(site.standbys)):
                if rng.random() < 0.7:
                    site.kill(host)
                    self._write(is_backed_up=rng.random() < 0.4)
            site.wipe(*majority)
        elif self._loss != "none":
            self._cut_off, self._witnesses = majority, [*survivors, *site.standbys]
            site.separate(
                [host.machine for host in majority], [site.own_machine, *(one.machine for one in self._witnesses)]
            )
            for host in majority if site.location else ():  # it stops uploading, or the location would have a real fork
                site.restart_without_backup(host)
            if self._loss == "cut-off":
                self._words += ["--lost", ",".join(host.name for host in majority)]
        stays_off = majority[:1] if self._loss == "majority" and self._fault == "none" and rng.random() < 0.4 else []
        site.start(*(host for host in site.hosts if host not in stays_off))
        site.pause(rng.choice((0, 0.2, 3)))

    # The command.

    def _expect_refusal(self):
        site = self._site
        code = site.finish(site.command(*self._words))
        site.pause(0.1)
        is_spared = code == 1 and len(self._history.epochs) == 1 and not site.held()
        self._site.require(
            is_spared, rules.SPARES_CLUSTER, f"the command exits with {code}, although a majority has its data"
        )

    def _recover(self):
        site = self._site
        kinds = ("requests", "syncs") if self._fault in ("node-crash", "both-crash") else ("requests",)
        is_peer = self._fault.startswith("peer-")
        steps = peer_faults.HeldDial(site.hosts, self._step) if is_peer else Steps(self._step, kinds, self._strike)
        self._commands.append(site.command(*self._words))
        if is_peer:
            self._fail_peer(steps)
        elif self._fault == "rival":
            self._start_rival()
        elif self._fault == "straggler":
            self._hold_back_a_node()
        codes = [site.finish(command) for command in self._commands]
        log.note("operator", f"the fault was due at step {self._step} of {steps.count}")
        self._site.require(
            self._has_struck or codes == [0], rules.COMPLETES, f"without a fault, the command exits with {codes}"
        )
        self._has_struck, self._fault, fault = True, "none", self._fault
        if fault in ("command-crash", "both-crash", "straggler"):
            self._await_nodes()
        site.pause(self._rng.choice((0, 1, 4)))
        if fault in ("cancel", "return"):
            site.finish(site.command("recover", "--cancel"))
        for _ in range(REPEATS):
            if 0 in codes or site.wait(self._is_whole, 3):
                break
            self._rejoin_stopped()
            site.start(*site.hosts)
            codes.append(site.finish(site.command(*self._words)))

    def _fail_peer(self, dial):
        """The disk that is lost must have no data. A node's writes may be lost once the command has said so."""
        site, command = self._site, self._commands[0]
        site.wait(lambda: dial.peer or not command.is_alive)
        dial.close()
        if peer := dial.peer:
            self._has_struck = True
            has_data = any(host is peer and last.index for (host, _), last in self._history.reached.items())
            takes_part = (peer.process and peer.process.server._plans) or len(self._history.epochs) > 1
            dial.fail(self._fault.removeprefix("peer-"), site, may_wipe=not (has_data or takes_part))
            site.finish(command)
            if peer in self._witnesses and re.search(rf"{peer.name}[\w, ]* may have them", sys.stdout.getvalue()):
                self._witnesses.remove(peer)

    def _await_nodes(self):
        """Without the command, the nodes complete the recovery if one of them has recorded it."""
        site, epochs = self._site, self._history.epochs
        members = [host for host in site.hosts if host not in self._cut_off]

        def is_complete():
            leader = site.leader()
            names = leader and {*leader.node.configuration.voters, *leader.node.configuration.standbys}
            return len(epochs) > 1 and names == {host.name for host in members} and site.check("health", leader)[0] == 0

        site.pause(11)  # a crashed node has restarted by then
        if site.has_held:
            is_kept = site.wait(lambda: is_complete() or site.pause(1), COMPLETION_S)
            self._site.require(is_kept, rules.COMPLETES, "the nodes do not complete the recovery by themselves")

    def _hold_back_a_node(self):
        """The checks must fail until that node has joined, or the operator has declared it lost."""
        site, self._has_struck = self._site, True
        assert site.wait(lambda: len(site.held()) == len(site.hosts), poll_s=0.001)
        straggler = self._rng.choice([host for host in site.hosts if not host.process.server._plans])
        site.pause(0.02)  # it confirms the hold
        site.kill(straggler)
        assert site.wait(lambda: site.leader() and len(self._history.epochs) > 1)
        self._commands[0].kill()
        site.pause(5)
        if self._rng.random() < 0.5:
            site.kill(restarted := site.leader())
            site.start(restarted)
            site.pause(5)
        (health, _), (doctor, text) = site.check("health", site.leader()), site.check("doctor", site.leader())
        is_named = doctor and f"{straggler.name} has not joined" in text and "raftkv recover" in text
        self._site.require(health and is_named, rules.FAILS_CHECKS, f"the checks pass, or do not name {straggler.name}")
        if self._rng.random() < 0.5:
            codes = (
                site.finish(site.command(*self._words, "--lost", straggler.name)),
                site.check("health", site.leader())[0],
            )
            self._site.require(
                codes == (0, 0), rules.COMPLETES, f"with --lost, the command and `health` exit with {codes}"
            )
        site.start(straggler)

    def _strike(self, process):
        """Return for how long the sender of a request pauses."""
        site, rng, fault = self._site, self._rng, self._fault
        self._has_struck |= fault != "none"
        if fault in ("command-crash", "cancel", "both-crash"):
            log.note("operator", "kills the command")
            SCHEDULER.later(0, self._commands[0].kill)
        if fault in ("command-crash", "cancel"):
            return rng.choice((1, 8))
        if fault in ("node-crash", "both-crash"):
            host = getattr(process, "host", None) or rng.choice(self._witnesses)
            SCHEDULER.later(0, site.kill, host)
            SCHEDULER.later(rng.choice((0.01, 0.5, 3, 10)), site.start, host)
        elif fault == "second-operator":
            self._start_second_operator()
            return rng.choice((0, 0.01, 0.1, 1, 8, 12))
        elif fault == "return":
            self._heal()
            return rng.choice((0, 1, 8))
        return None

    def _start_second_operator(self):
        site, machine = self._site, NETWORK.add_machine("192.0.2.251")
        site.separate([machine], [host.machine for host in self._cut_off])
        if not self._cut_off and self._rng.random() < 0.6:
            hidden = self._rng.choice(site.voters)
            site.separate([machine], [hidden.machine])
            self._witnesses.remove(hidden)
        self._commands.append(site.command(*self._words, name="second", machine=machine))

    def _start_rival(self):
        site, machine = self._site, NETWORK.add_machine("192.0.2.251")
        for operator, hidden in zip((machine, site.own_machine), site.voters, strict=False):
            site.separate([operator], [hidden.machine])
            self._witnesses.remove(hidden)
        self._commands.append(site.command(*self._words, name="second", machine=machine))

    def _heal(self):
        log.note("operator", "heals the network")
        NETWORK.heal({})

    # Afterwards.

    def _check_result(self):
        site, history = self._site, self._history
        self._heal()
        if len(history.epochs) > 1:
            self._await_former_majority()
        for host in site.hosts:
            history.check_directory(host)
        for _ in range(REPEATS):
            if not site.wait(self._is_whole, 8):
                self._rejoin_stopped()
                site.start(*site.hosts)
        self._site.require(site.wait(self._is_whole), rules.COMPLETES, "the cluster is not whole again")
        backed_up = history.backed_up
        self._write(is_backed_up=len(history.epochs) > 1 or not self._cut_off)  # that fails in a fork
        history.backed_up = backed_up
        site.require_writes_of(self._witnesses)

    def _await_former_majority(self):
        """Its nodes can no longer resolve the others' names, so they stop only if the new epoch dials them."""
        site = self._site
        NETWORK.hidden |= {(host.machine, one.host_name) for host in self._cut_off for one in self._witnesses}
        site.require_stop(self._cut_off, self._witnesses)
        NETWORK.hidden.clear()

    def _rejoin_stopped(self):
        """Only a node that some command could not reach may have been left behind. It starts empty."""
        for host in self._site.hosts:
            if host.last_error:
                self._site.require(
                    host not in self._witnesses, rules.COMPLETES, f"{host.name} has stopped: {host.last_error}"
                )
                self._site.wipe(host)
