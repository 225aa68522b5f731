"""Draws the script of a seed. It imports nothing of raftkv.

A seed draws two to four kinds of moves and repeats them, so that rare pairs of steps become common (swarm testing). It also
draws its ways to stop a node and to put back a copy, and its faults of the network. Even seeds take only the steps that
the manual recommends.

Some seeds go on with a sequel, which combines faults that the moves seldom do. It is drawn last, so a change to the sequels
leaves the steps before them as they are. A sequel is a second fault while nodes lack their data, copies of a stopped and
of a killed node, or, in odd seeds, a cluster that starts over from a restore or `recover` and fails again.

The steps cover:

- members: one to three initial members; `raftkv bootstrap` run again; voters and standbys; the membership commands;
  members that stay down for long or never return; many dead standbys; a return to an earlier name.
- `voters`, in every fourth even seed: the same moves, and deployments that replace each node by one with a new name.
- processes: stops and kills, also during a start; a supervisor that restarts whatever exits; a peer that fails
  between two requests of a starting node.
- data: wiped directories and unmounted volumes; copies and snapshots that are put back; `raftkv recover`; a restore of the
  whole cluster.
- the network: loopback or a LAN; delay; full, one-way and partial partitions; a node that only standbys reach; machines
  that vanish without closing their connections.
- addresses: host names that move or stop resolving; addresses that pass to another node; a return to an earlier address.
- settings: `raftkv config set` while nodes stop and start.
- clients: reads and writes at every node, from idle to busy.
- only in odd seeds: embedded and ephemeral nodes; other timeouts and an impatient autopilot; starts without `join` or
  "existing"; snapshots without `--restored`; `--trust-copy`; backups restored beside the cluster; `recover` on any node,
  beside the others; an advertised name that only some can resolve.
"""

from random import Random

from tests.automation.scripts import HOSTS, Script

KINDS_PER_SEED = (2, 2, 3, 3, 4)
PEER_FAULTS = ("crash", "restart", "empty", "unreachable", "timeout")


def draw_script(seed):
    return (_Reckless if seed % 2 else _Recommended if seed % 8 else _KeptVoters)(Random(seed)).draw()


def _spared_and_stopped(hosts, steps):
    """Return those of `hosts` whose directories `steps` leave alone, and those that they leave stopped."""
    harmed, stopped = set(), set()
    for action, *words in map(str.split, steps):
        if action in ("wipe", "revert"):
            harmed.update(words)
        if action in ("close", "kill", "vanish", "wipe"):
            stopped.update(words)
        elif action in ("start", "revert"):
            stopped.difference_update(words)
    return [host for host in hosts if host not in harmed], [host for host in hosts if host in stopped]


class _Simulated(Script):
    """The moves of both kinds of seeds, which need control of the network or a checker that sees into the nodes."""

    LENGTHS, SAVES = range(4, 7), 0.1

    def __init__(self, rng):
        super().__init__(rng)
        self._initial_members = list(self._used)
        self._network = rng.choice(("loopback", "loopback", "lan", "lan", "names"))
        if self._network != "loopback":
            self._stops = self._mix("close", "kill", "vanish")
        self._ways = self._mix("snapshot", "files")

    def _moves(self):
        """Return the weight of each kind of move."""
        common = self._grow, self._shrink, self._restart, self._lose_data, self._rebuild, self._command, self._visit
        rare = self._abandon, self._leave_dead, self._collect_standbys, self._return_under_old_name
        own = (
            self._revert,
            self._bare_majority,
            self._unmount,
            self._lose_initial_members,
            self._recover,
            self._interrupt,
        )
        moves = dict.fromkeys(common, 2) | dict.fromkeys(rare, 1) | dict.fromkeys(own, 3) | {self._rollback: 2}
        return moves | dict.fromkeys([self._move, self._move_back] * (self._network != "loopback"), 2)

    def _faults(self):
        return [*super()._faults(), self._bridge]

    def _choose_moves(self):
        weights = self._moves()
        return self._rng.choices(list(weights), list(weights.values()), k=self._rng.choice(KINDS_PER_SEED))

    def draw(self):
        steps = [f"network {self._network}", super().draw()]
        sequels = self._sequels()
        if sequel := self._rng.choices([*sequels, None], [*sequels.values(), 1 - sum(sequels.values())])[0]:
            steps += [*sequel(), "settle", "repair"]
        if self._rng.random() < 0.15:
            steps += [*self._change_settings(), "settle", "repair"]
        if self._rng.random() < 0.25:
            steps += [*self._fail_a_peer(), "settle", "repair"]
        return "; ".join(steps)

    def _change_settings(self):
        """The nodes follow changes of the stored settings, also those that they miss while they are down."""
        values = f"history_ms {self._rng.choice((0, 60_000))}", f"quota_bytes {1 << 31}", "history_ms 7200000"
        for value in self._rng.sample(values, len(values)):
            stop, *rest = self._restart()
            yield from [*self._maybe(0.5, f"configure {value}"), stop, f"configure {value}", *rest, "settle"]

    def _fail_a_peer(self):
        """A node starts, mostly without its data, and one of its first dials meets a peer that has just failed."""
        rng, host = self._rng, self._one()
        yield from self._stop([host])
        yield from self._maybe(0.7, f"wipe {host}", f"join {host}")
        yield f"trip {host} {rng.randint(1, 4)} {rng.choice(PEER_FAULTS)}"

    def _sequels(self):
        """Return the probability of each sequel."""
        return {self._second_fault: 0.3, self._copy_in_any_state: 0.15, self._copy_misses_a_voter: 0.15}

    def _clients_and_supervisor(self):
        yield f"load {self._rng.choice(('idle', 'quiet', 'quiet', 'busy'))}"
        yield from self._maybe(0.5, f"supervise {self._rng.choice((0.1, 0.1, 1, 3))}")

    def _put_back(self, host, name):
        return [f"revert {host} {name} {self._rng.choice(self._ways)}", *self._maybe(0.75, "settle")]

    def _start_again(self, host):
        """Stop a node that is starting, around one of the moments at which it decides something."""
        seconds = self._rng.uniform(*self._rng.choice(((0, 0.03), (0, 0.35), (0.29, 0.35), (0, 2.4), (2.24, 2.3))))
        return [f"pause {seconds:.3f}", *self._stop([host]), f"start {host}"]

    # Members come and go.

    def _abandon(self):
        return [*self._care(), f"abandon {self._one()}", *self._maybe(0.5, *self._grow())]

    def _leave_dead(self):
        """Members stay down until the others dial them seldom, and may return without their data."""
        hosts = self._some()
        yield from [*self._stop(hosts), f"pause {self._rng.uniform(6, 20):.2f}", *self._maybe(0.5, f"wipe {hosts[0]}")]
        yield from self._starts(hosts)

    def _collect_standbys(self):
        """Standbys join under ever new names, and stay members after their end."""
        visit = ["rename n5", "standby n5", "start n5", "settle", "kill n5"]
        return visit * self._rng.choice((2, 4, 6))

    def _return_under_old_name(self):
        host = self._often_joiner()
        yield from [*self._care(), f"rename {host}", f"start {host}", "settle", *self._maybe(0.5, "repair")]
        yield from [f"rename {host} back", *self._settings_of_empty(host), f"start {host}"]

    def _settings_of_empty(self, host):
        return [f"join {host}"]

    # Nodes stop, and lose their data.

    def _interrupt(self):
        """A start is interrupted, mostly one without the node's data."""
        rng, host = self._rng, self._one()
        ways = [[*self._stop([host]), f"start {host}"], *[[f"wipe {host}", f"start {host}"]] * 2]
        ways += [self._put_back(host, name)[:1] for owner, name in self._copies if owner == host]
        yield from [*self._care(), *rng.choice(ways)]
        for _ in range(rng.choice((1, 2, 3))):
            yield from self._start_again(host)

    def _unmount(self):
        hosts = self._rng.choice((self._some(), self._initial_members, self._used))
        yield from [*self._care(), *self._stop(hosts), f"unmount {' '.join(hosts)}", *self._starts(hosts), "settle"]
        yield from self._maybe(0.2, f"member replace {hosts[0]}") or self._maybe(0.5, "bootstrap")
        mounted = self._rng.sample(hosts, self._rng.randint(1, len(hosts)))
        yield from [f"mount {' '.join(mounted)}", *self._starts(mounted), "settle"]

    def _lose_initial_members(self):
        """All initial members lose their data, while the later ones run or are down for a moment."""
        rng, initial_members = self._rng, self._initial_members
        yield from self._grow() if self._used == initial_members else []
        later = self._used[len(initial_members) :]
        yield from [*self._care(), *self._maybe(0.3, *self._stop(later))] if later else []
        yield from [
            *self._stop(initial_members),
            f"wipe {' '.join(initial_members)}",
            *self._settings_of_initial_members(),
        ]
        yield from [*self._maybe(0.3, *self._pause()), *self._starts(initial_members), "settle"]
        yield from self._maybe(0.3, *self._stop([host := rng.choice(self._used)]), f"start {host}")
        yield from self._starts(later)

    def _settings_of_initial_members(self):
        return []

    def _bare_majority(self):
        """A write reaches only a bare majority, of which one node forgets it. It then meets only those that missed it."""
        rng = self._rng
        while len(self._used) < 3:
            yield from self._grow("join")
        host, *others = rng.sample(self._used, len(self._used))
        lagging, holders = others[: len(others) // 2], others[len(others) // 2 :]
        yield from ["repair", *(f"member promote {one}" for one in self._used), "repair", self._copy(host)]
        yield from [*self._stop(lagging), "settle", "write", *self._stop([host, *holders])]
        yield from self._maybe(0.2, f"wipe {host}", f"start {host}") or self._put_back(*self._copies[-1])
        for _ in range(rng.choice((0, 1, 1, 2))):
            yield from self._start_again(host)
        yield from [*self._starts(lagging), "settle", *self._maybe(0.5, *self._pause())]

    def _revert(self):
        """The copy may be of a node that has just stopped."""
        host = self._rng.choice(("n1", self._one()))
        if self._rng.random() < 0.35:
            yield from [*self._stop([host]), self._copy(host), f"start {host}", "settle", "write"]
        yield from super()._revert()

    def _recover(self):
        return [
            *self._maybe(0.5, f"wipe {' '.join(self._some())}"),
            "recover",
            *self._maybe(0.3, self._copy(self._one())),
        ]

    def _rollback(self):
        return [*self._care(), self._backup(), f"rollback {self._one()} {self._backups[-1]}"]

    def _second_fault(self):
        """While nodes lack their data, those that could help them fail too.

        If some are down, they return without their volumes. Otherwise all that still have their data stop for a while.
        """
        weights, moves = self._moves(), (self._bare_majority, self._lose_initial_members, self._lose_data, self._revert)
        steps = list(self._rng.choices(moves, [weights[move] for move in moves])[0]())
        spared, stopped = _spared_and_stopped(self._used, steps)
        yield from [*steps, "pause 1"]
        if stopped:
            yield from [f"unmount {' '.join(stopped)}", *self._starts(stopped)]
        elif spared:
            yield from self._stop(spared)
        yield f"pause {self._rng.uniform(2, 6):.2f}"

    def _copy_in_any_state(self):
        """A node is copied after each way to end it, whichever the seed has used so far. Each copy is put back."""
        rng, host, ends = self._rng, self._one(), ("close", "kill")
        for end in rng.sample(ends, len(ends)):
            yield from [f"{end} {host}", self._copy(host), f"start {host}", "settle", "write"]
            yield from [f"revert {host} {self._copies[-1][1]} {rng.choice(('files', 'files', 'snapshot'))}", "repair"]

    def _copy_misses_a_voter(self):
        """A copy is put back just after another voter has stopped, so that a leader may still catch it up."""
        while len(self._used) < 3:
            yield from self._grow("join")
        host, leader, absent = self._rng.sample(self._used, 3)
        yield from ["repair", f"lead {leader}", self._copy(host), "write", *self._stop([absent])]
        yield from [f"revert {host} {self._copies[-1][1]} snapshot", "pause 2"]

    # The network.

    def _bridge(self):
        return [f"bridge {self._one()}"]

    def _move_back(self):
        """A node moves. It then loses its data, or returns to its first address, or both."""
        host = self._rng.choice(("n1", self._one()))
        yield from ["repair", *self._stop([host]), f"move {host}", f"start {host}", "repair", *self._stop([host])]
        yield from [*self._maybe(0.7, f"wipe {host}"), *self._maybe(0.5, f"move {host} back")]
        yield from [*self._maybe(0.7, *self._pause()), f"start {host}"]


class _Recommended(_Simulated):
    """Servers with disks and default timeouts, which `raftkv init` has set up. The environment fails as in any seed."""

    def __init__(self, rng):
        super().__init__(rng)
        self._initial_members = list(HOSTS[: rng.choice((1, 3, 3))])
        self._used, self._joins = list(self._initial_members), self._mix("join", "join", "standby")

    def _setup(self):
        return ["recommended", *(f"install {host}" for host in HOSTS), *self._clients_and_supervisor()]

    def _revert(self):
        return [*self._maybe(0.3, f"trust {self._one()}"), *super()._revert()]

    def _sequels(self):
        return super()._sequels() | {self._install_again: 0.3 * (len(self._initial_members) > 1)}

    def _install_again(self):
        """The install script runs again while empty nodes wait, because the one with the data is down or cut off."""
        holder, *others = self._rng.sample(self._initial_members, len(self._initial_members))
        is_cut_off = self._network != "loopback" and self._rng.random() < 0.7
        yield from ["repair", *([f"partition {holder} {' '.join(HOSTS)}"] if is_cut_off else self._stop([holder]))]
        yield from [f"unmount {' '.join(others)}", *self._starts(others), "pause 3", "bootstrap"]


class _KeptVoters(_Recommended):
    """The nodes have the setting `voters`, from their first start or from a later one."""

    LENGTHS = range(2, 4)

    def _setup(self):
        return [*super()._setup(), *self._maybe(0.5, "keep 3")]

    def _opening(self):
        return ["keep 3"]

    def _sequels(self):
        return {self._deploy: 0.7, self._second_fault: 0.2}

    def _deploy(self):
        """A platform starts a node under a new name, and stops an old one. It does not always wait between the two."""
        rng = self._rng
        while len(self._used) < 4:
            yield from self._grow("join")
        new, *olds = rng.sample(self._used, 4)
        yield "repair"
        for old in olds:
            yield from [f"rename {new}", f"start {new}", *self._maybe(0.8, "settle"), "write", *self._stop([old])]
            yield from self._maybe(0.2 * (self._network != "loopback"), *self._partition(), *self._pause(), "heal")
            yield from ["settle", "refill", *self._maybe(0.3, f"start {old}", "settle")]
            new = old


class _Reckless(_Simulated):
    """Any kind of node and setting, and every step that the manual advises against."""

    def __init__(self, rng):
        super().__init__(rng)
        self._ways = self._mix("snapshot", "files", "unflagged")

    def _moves(self):
        moves = super()._moves() | dict.fromkeys((self._render, self._roll_back, self._revert_several, self._trust), 2)
        moves |= dict.fromkeys((self._forget_join, self._return_first, self._recover_any, self._outlive_snapshot), 4)
        return moves | {
            self._restore: 6,
            self._night: 6,
            self._lose_initial_members: 5,
            self._restore_twice: 2,
            self._restore_elsewhere: 2,
        }

    def _sequels(self):
        copies = (
            self._copy_in_any_state,
            self._copy_misses_a_voter,
            self._trust_twice,
            self._copy_of_a_first_node_returns,
        )
        return {self._second_fault: 0.3, self._start_over: 0.25} | dict.fromkeys(copies, 0.1)

    def _faults(self):
        return [*super()._faults(), self._advertise]

    def _setup(self):
        rng = self._rng
        yield from [*super()._setup(), *self._clients_and_supervisor(), *self._maybe(0.2, "tune compact_entries 5")]
        yield from self._maybe(0.1, f"tune election_timeout_ms {rng.choice((200, 500, 2000))}")
        yield from self._maybe(0.2, "tune remove_member_after_ms 5000", f"tune min_voters {rng.choice((1, 2, 3))}")
        yield from self._maybe(0.1, "tune leader_moves_after_ms 1000", f"tune leader_priority 20 {rng.choice(HOSTS)}")

    def _opening(self):
        """The cluster may have been restored or recovered, or both, which leaves other files than a new cluster has."""
        rng = self._rng
        if rng.random() < 0.2:
            yield from [self._backup(), "write", f"{rng.choice(('rollback', 'restore'))} n1 {self._backups[-1]}"]
            yield from [*self._maybe(0.6, "recover n1"), "start n1", "settle", self._copy("n1")]
        elif rng.random() < 0.1:
            yield from ["recover", self._copy("n1")]

    def _settings_of_empty(self, host):
        return [self._rng.choice((f"join {host}", f"render {host}", f"render {' '.join(self._initial_members)}"))]

    def _settings_of_initial_members(self):
        initial_members = " ".join(self._initial_members)
        return self._maybe(0.8, f"render {initial_members}") + self._maybe(0.15, f"existing {initial_members}")

    def _revert_several(self):
        """Several nodes are copied at about the same time, and put back later."""
        hosts = self._some()
        yield from [self._copy(host) for host in hosts]
        copies = self._copies[-len(hosts) :]
        yield from [*self._rng.choice((self._grow, self._command, self._restart))(), "write", *self._stop(hosts)]
        for host, name in copies:
            yield from self._put_back(host, name)

    def _outlive_snapshot(self):
        """A node runs on after its snapshot. Only its peers, which may restart too, can know that it has been put back."""
        rng, host = self._rng, self._one()
        yield from [*self._care(), self._copy(host), *self._maybe(0.5, *self._stop([host]), f"start {host}", "settle")]
        yield from ["write", f"pause {rng.choice((1.5, 1.5, 7))}"]
        stopped = rng.choice(([host], self._used))
        yield from [*self._stop([host]), *self._maybe(0.5, "pause 0.3"), *self._stop(stopped)]
        yield from [f"revert {' '.join(self._copies[-1])} unflagged", *self._starts(stopped), "pause 1"]

    def _trust(self):
        host = self._one()
        yield from [self._copy(host), "write", *self._maybe(0.5, f"trust {host}"), *self._stop(self._some())]
        yield from [*self._put_back(*self._copies[-1]), f"trust {host}", "settle"]

    def _trust_twice(self):
        """A node is copied while it waits with an alarm. That copy returns, and the settings still have the code."""
        host = self._one()
        yield from ["repair", self._copy(host), *self._stop(self._used)]
        yield from [f"revert {host} {self._copies[-1][1]} snapshot", "pause 0.2", self._copy(host), f"trust {host}"]
        yield from ["repair", f"revert {host} {self._copies[-1][1]} snapshot", "pause 1"]

    def _copy_of_a_first_node_returns(self):
        """The cluster shrinks to one voter, which is copied. After a growth, the copy returns with its first settings."""
        yield "repair"
        for host in self._used[1:]:
            yield from [f"member remove {host}", f"wipe {host}", "settle"]
        yield from [self._copy("n1"), "join n2", "start n2", "repair", "write", *self._stop(["n1"]), "pause 1"]
        yield from ["render n1", *self._put_back(*self._copies[-1]), "pause 3"]

    def _recover_any(self):
        """`recover` runs on any node, perhaps beside the rest of its cluster."""
        host = self._rng.choice(("n1", self._one()))
        others = [one for one in self._used if one != host]
        yield from [*self._maybe(0.5, *self._stop(self._used)), f"recover {host}", *self._maybe(0.5, self._copy(host))]
        if emptied := [one for one in others if self._rng.random() < 0.6]:
            yield from [
                f"wipe {' '.join(emptied)}",
                *self._maybe(0.7, f"{self._rng.choice(('join', 'standby'))} {' '.join(emptied)}"),
            ]
        yield from self._starts(others)

    def _restore_elsewhere(self):
        """A backup is restored on a machine that no member dials, so that only its own settings lead to the cluster."""
        host = self._used[-1] if "n4" in self._used else "n4"
        yield from ["repair", *([] if self._backups else [self._backup()]), f"member remove {host}", f"join {host}"]
        yield from self._maybe(0.3, *self._restart())
        yield from [f"restore {host} {self._backups[-1]}", f"start {host}", "settle"]

    def _restore_twice(self):
        """A backup is restored on several machines."""
        hosts = self._rng.sample(self._used, min(len(self._used), 2))
        yield from [] if self._backups else ["repair", self._backup()]
        yield from [*self._stop(self._used), f"render {' '.join(self._used)}"]
        yield from [*(f"restore {host} {self._backups[-1]}" for host in hosts), *self._starts(hosts)]

    def _return_first(self):
        """After an outage, a node without the cluster's data starts first. The others come when it may already serve."""
        rng, host = self._rng, self._often_joiner()
        if "n4" not in self._used and rng.random() < 0.25:  # no member dials it
            host = "n4"
            yield "join n4"
        yield from [] if self._backups else ["repair", self._backup()]
        ways = [[f"wipe {host}", f"render {host}", f"start {host}"]] * 2
        ways += [[*self._maybe(0.5, f"render {host}"), f"restore {host} {self._backups[-1]}", f"start {host}"]]
        ways += [self._put_back(host, name) for owner, name in self._copies if owner == host]
        is_partition = self._network != "loopback" and rng.random() < 0.5
        yield from ["repair", *([f"partition {host} {' '.join(HOSTS)}"] if is_partition else self._stop(self._used))]
        yield from [*rng.choice(ways), "settle", *self._maybe(0.3, *self._stop([host]), f"start {host}")]
        yield from ["heal", *self._starts(self._used), "settle"]
        yield from self._maybe(0.5, *self._maybe(0.3, *self._stop(self._used)), f"start {host}", "settle")

    def _start_over(self):
        """The cluster begins again from one node, which serves alone and is copied. It grows, and then fails once more.

        A restore and `recover` leave other files than a new cluster has, so other code guards such a cluster.
        """
        rng, others = self._rng, self._used[1:]
        yield self._backup()
        restore = [f"wipe {' '.join(self._used)}", "render n1", f"restore n1 {self._backups[-1]}"]
        recover = [*(f"wipe {host}" for host in others), "recover n1"]
        yield from rng.choice((restore, restore, restore, recover, [*restore, "recover n1"]))
        yield from ["start n1", "settle", "write", self._copy("n1")]
        yield from [f"join {' '.join(others)}", *self._starts(others)] if others else []
        while len(self._used) < 3:
            yield from self._grow("join")
        yield from ["settle", "repair"]
        failures = self._put_back(*self._copies[-1]), [f"recover {self._one()}"], rng.choice(self._choose_moves())()
        yield from rng.choice(failures)

    def _advertise(self):
        host = self._one()
        return [*self._stop([host]), f"advertise {host} {' '.join(self._some())}", f"start {host}", "settle"]
