"""Draws the script of a seed for the operator of real processes. `tests.server_sim.scripts` adds moves to these.

Each seed draws its own mix of moves, because a few moves that repeat reach states that an even mix seldom does.
"""

from random import Random

HOSTS = ("n1", "n2", "n3", "n4", "n5")
KINDS = ("", "embedded", "embedded portless", "embedded ephemeral", "embedded ephemeral portless")


def draw_script(seed, *, syncobj=False, mixed=False):
    """Return a script. In a `mixed` one, every other host begins with the other release."""
    return Script(Random(seed), syncobj=syncobj, mixed=mixed).draw()


class Script:
    """Each move is a few steps that automation makes together. Half of them wait for their effect."""

    LENGTHS, SAVES = range(3, 9), 0.25
    """The numbers of moves, and the share of the later ones that follow a copy or a backup."""

    def __init__(self, rng, *, syncobj=False, mixed=False):
        self._rng, self._syncobj, self._mixed = rng, syncobj, mixed
        self._used = list(HOSTS[: rng.choice((1, 1, 1, 1, 2, 2, 3, 3))])
        self._copies, self._backups = [], []
        self._network, self._stops = "loopback", self._mix("close", "kill")
        self._joins = ["render"] if syncobj else self._mix("render", *("join", "standby") * 3)
        self._cares = rng.choice((0.2, 0.6, 0.9))
        """How often the operator first waits for a healthy cluster."""

    def _mix(self, *choices):
        """Return some of `choices`, with repeats."""
        weights = [self._rng.choice((0, 0, 1, 3)) for _ in choices]
        return [one for one, weight in zip(choices, weights, strict=True) for _ in range(weight)] or list(choices)

    def _maybe(self, probability, *steps):
        return list(steps) if self._rng.random() < probability else []

    def draw(self):
        rng = self._rng
        steps = [*self._setup(), f"create {' '.join(self._used)}", *self._opening()]
        faults = self._mix(*self._faults())
        fault_rate = rng.choice((0, 0, 0.2, 0.5)) * (self._network != "loopback")
        moves = self._choose_moves()
        for number in range(rng.choice(self.LENGTHS)):
            steps += self._save() if rng.random() < (self.SAVES if number else 0.4) else []
            steps += rng.choice(faults)() if rng.random() < fault_rate else self._maybe(fault_rate, "heal")
            steps += self._grow() if number == 0 and rng.random() < 0.85 else rng.choice(moves)()
            steps += rng.choices(([], ["write"], ["settle", "write"], ["settle", "repair"]), (2, 1, 4, 2))[0]
        return "; ".join([*steps, "settle", "repair"])

    def _choose_moves(self):
        kinds = [self._grow, self._shrink, self._restart, self._lose_data, self._rebuild, self._stop, self._render]
        kinds += [self._command, self._command, self._visit, *[self._switch] * (3 * self._mixed)]
        kinds += [self._roll_back, *(self._revert, self._restore, self._forget_join, self._night) * 2]
        return self._mix(*kinds)

    def _faults(self):
        return [self._partition, self._delay, self._move, self._unresolve]

    def _opening(self):
        """Return the steps between the cluster's creation and the first move."""
        return []

    def _setup(self):
        rng = self._rng
        kinds, parity = ["", *rng.sample(KINDS, rng.randrange(4))], rng.randrange(2)
        special = {"n1": KINDS[:2], "n5": KINDS[2:]}  # the first has a disk and a port, and the last is autoscaled
        for number, host in enumerate(HOSTS):
            kind = "syncobj" if self._syncobj else rng.choice(special.get(host, kinds))
            yield f"install {host} {kind}".strip() + " other" * (self._mixed and number % 2 == parity)

    # Parts of moves.

    def _one(self):
        return self._rng.choice(self._used)

    def _often_joiner(self):
        return self._rng.choice(self._used + self._used[1:] * 2)

    def _some(self):
        return self._rng.sample(self._used, min(len(self._used), self._rng.choice((1, 1, 2, 2, 3, 5))))

    def _starts(self, hosts):
        for host in self._rng.sample(hosts, len(hosts)):
            yield from [f"start {host}", *self._maybe(0.15, "settle")]

    def _member(self, verb, host):
        return [f"member {verb} {host}"] * self._rng.choice((1, 1, 2))

    def _care(self):
        return self._maybe(self._cares, "repair")

    def _pause(self):
        """Return a wait around one of the product's intervals: a redial, a connection's timeout, or a back-off."""
        return [f"pause {self._rng.uniform(*self._rng.choice(((0, 0.3), (0, 3), (3, 6), (4, 9)))):.2f}"]

    def _copy(self, host):
        self._copies.append((host, f"copy{len(self._copies) + 1}"))
        return f"copy {' '.join(self._copies[-1])}"

    def _backup(self):
        self._backups.append(f"backup{len(self._backups) + 1}")
        return f"backup {self._backups[-1]}"

    def _put_back(self, host, name):
        return [f"revert {host} {name}", *self._maybe(0.75, "settle")]

    def _away(self, host):
        """A member is down for a while, perhaps without a vote."""
        yield from self._maybe(0.5, f"start {host}") + self._care()
        yield from self._maybe(0.5 * (not self._syncobj), f"member demote {host}")
        yield from [*self._stop([host]), *self._pause(), *self._maybe(0.3, *self._pause())]

    # Members come and go.

    def _grow(self, way=None):
        rng = self._rng
        new = list(HOSTS[len(self._used) :][: rng.choice((1, 1, 2))])
        if not new:
            return self._starts(self._used)
        self._used += new
        way = rng.choice(self._joins) if way is None or self._syncobj else way
        steps = [*self._starts(new), *(step for host in new for step in self._maybe(0.2, *self._member("add", host)))]
        settings = f"{way} {' '.join(self._used if way == 'render' else new)}"
        return [settings, *rng.sample(steps, len(steps)), *self._maybe(self._cares, "settle")]

    def _shrink(self):
        """All nodes but one or two lose their votes."""
        others = self._rng.sample(self._used, len(self._used))[self._rng.choice((1, 1, 2)) :]
        return [*self._care(), *self._take_votes(others)]

    def _take_votes(self, hosts):
        verbs = ("remove",) if self._syncobj else ("demote", "demote", "remove")
        return [f"member {self._rng.choice(verbs)} {host}" for host in hosts]

    def _command(self):
        rng, host = self._rng, self._one()
        verb = rng.choice(
            ("add", "remove", "remove", *("promote", "promote", "demote", "replace") * (not self._syncobj))
        )
        yield from self._maybe(0.4, f"lead {self._one()}") + self._member(verb, host)
        if verb == "remove":  # a supervisor restarts it, or it is added again
            yield from rng.choice(([], [f"kill {host}", f"start {host}"], [f"member add {host}", f"start {host}"]))

    def _visit(self):
        """Instances of an autoscaled program come and go, each under a new name."""
        host, way = self._rng.choice(("n3", "n5", "n5")), self._rng.choice(("join", "join", "standby"))
        visit = (
            ["read"]
            if self._syncobj
            else [f"rename {host}", f"{way} {host}", f"start {host}", "settle", *self._stop([host])]
        )
        return visit * self._rng.choice((1, 2, 3))

    # Nodes stop, and lose their data.

    def _stop(self, hosts=None):
        return [f"{self._rng.choice(self._stops)} {' '.join(hosts or self._some())}"]

    def _restart(self):
        hosts = self._some()
        return [*self._stop(hosts), *self._maybe(0.5, *self._pause()), *self._starts(hosts)]

    def _lose_data(self):
        rng, wiped = self._rng, self._some()
        stopped = rng.choice((wiped, wiped, self._used))
        yield from [*self._stop(stopped), f"wipe {' '.join(wiped)}", *self._maybe(0.5, *self._pause())]
        yield from self._starts(stopped)
        if rng.random() < 0.5:
            yield from self._maybe(0.7, "settle") + self._member(rng.choice(("replace", "remove")), wiped[0])

    def _rebuild(self):
        """One node of a healthy cluster loses its data."""
        rng, host = self._rng, self._one()
        yield from ["repair", f"wipe {host}", *self._maybe(0.5, f"join {host}"), f"start {host}", "settle"]
        yield from rng.choice(([], self._member("replace", host), [*self._member("remove", host), "settle"]))

    def _render(self):
        hosts = " ".join(self._used)
        return [f"render {hosts}", *self._maybe(0.3, f"existing {hosts}"), *self._restart()]

    def _forget_join(self):
        """A node loses its data, and its settings list only itself."""
        host = self._often_joiner()
        yield from [*self._away(host), f"wipe {host}", f"render {host}", f"start {host}", "settle"]

    def _switch(self):
        host = self._one()
        return [f"switch {host}", f"start {host}"]

    # Copies and backups.

    def _save(self):
        """Take a snapshot of a running node, or copy a stopped one, or make a backup."""
        host, way = self._rng.choice(("n1", *self._used)), self._rng.choice(("running", "running", "stopped", "backup"))
        if way == "stopped":
            return [*self._stop([host]), self._copy(host), f"start {host}"]
        return [self._copy(host) if way == "running" else self._backup()]

    def _revert(self):
        """A copy is put back, also after the node was removed."""
        if not self._copies:
            yield from [self._copy(self._rng.choice(("n1", *self._used))), *self._grow()]
        host, name = self._rng.choice(self._copies)
        yield from [*self._care(), *self._maybe(0.15, f"member remove {host}")]
        yield from self._maybe(0.5, *self._stop([host]), *self._pause())
        yield from self._put_back(host, name)

    def _night(self):
        """The first node gets a snapshot while the others are stopped, or have no vote. It is put back after others have come."""
        rng, others = self._rng, self._used[1:]
        yield from [*self._care(), *self._maybe(0.6, *self._take_votes(others))]
        yield from [*(self._stop(others) if others else []), self._copy("n1")]
        name, returning = self._copies[-1][1], rng.choice((others, [], []))
        yield from self._starts(returning)
        yield from (
            step for host in returning if not self._syncobj for step in self._maybe(0.5, f"member promote {host}")
        )
        yield from [*self._grow(rng.choice((None, "join"))), "settle", "write", *self._maybe(0.3, "repair")]
        for _ in range(rng.choice((1, 1, 2, 3))):
            yield from [*self._maybe(0.4, *self._stop(["n1"]), *self._pause()), *self._put_back("n1", name)]

    def _restore(self):
        """A backup is restored on one machine, whose settings may name no other node."""
        host = self._often_joiner()
        yield from [] if self._backups else ["repair", self._backup()]
        yield from [*self._away(host), *self._maybe(0.75, f"render {host}")]
        yield from [f"restore {host} {self._rng.choice(self._backups)}", f"start {host}", *self._maybe(0.7, "settle")]

    def _roll_back(self):
        """The whole cluster goes back to a backup. The restored directory may be copied before its first start."""
        others = self._used[1:]
        yield from [] if self._backups else ["repair", self._backup()]
        yield from [f"wipe {' '.join(self._used)}", "render n1", f"restore n1 {self._rng.choice(self._backups)}"]
        yield from [*([self._copy("n1")] if self._rng.random() < 0.5 else []), "start n1", "settle"]
        if others and not self._syncobj:
            yield from [f"{self._rng.choice(('join', 'standby'))} {' '.join(others)}", *self._starts(others)]

    # The network, which only the simulation controls. A fault lasts until "heal" or "repair".

    def _partition(self):
        host, kind = self._one(), self._rng.choice(("partition", "partition", "drop"))
        return [f"{kind} {host} {' '.join(self._rng.choice((self._some(), HOSTS)))}", *self._maybe(0.5, *self._pause())]

    def _delay(self):
        return [f"delay {self._rng.choice((5, 25, 25, 150))}"]

    def _unresolve(self):
        return [self._rng.choice(("unresolve", f"unresolve {self._one()}"))] * (self._network == "names")

    def _move(self):
        hosts = self._some()[:2]
        moves = [f"move {host}" for host in hosts]
        return [*self._stop(hosts), *moves, *self._maybe(0.5, *self._pause()), *self._maybe(0.7, *self._starts(hosts))]
