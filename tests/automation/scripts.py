"""Draws the script of a seed. It depends only on the seed, but what its steps meet depends on timing."""

from random import Random

HOSTS = ("n1", "n2", "n3", "n4", "n5")
KINDS = ("", "embedded", "embedded portless", "embedded ephemeral", "embedded ephemeral portless")
MOVES = 10


def draw_script(seed, *, syncobj=False, mixed=False):
    """Return a script for `steps.run_script`. In a `mixed` one, every other host begins with the other release."""
    return _Script(Random(seed), syncobj, mixed).draw()


class _Script:
    """Each move is a few steps that automation makes together. Half of them wait for their effect."""

    def __init__(self, rng, syncobj, mixed):
        self._rng, self._syncobj, self._mixed = rng, syncobj, mixed
        self._used = list(HOSTS[: rng.choice((1, 1, 2, 3, 3, 3))])
        self._joiners, self._copies, self._backups = [], [], []

    def draw(self):
        rng = self._rng
        steps = [*self._installs(), f"found {' '.join(self._used)}"]
        moves = [self._grow, self._grow, self._restart, self._lose_data, self._rebuild, self._stop, self._render]
        moves += [self._command, self._command, self._visit, *[self._switch] * self._mixed]
        moves += [self._revert, self._revert, self._revert, self._restore, self._forget_join, self._night]
        for number in range(MOVES):
            steps += self._save() if rng.random() < (0.3 if number else 0.6) else []
            steps += self._grow() if number == 0 else rng.choice(moves)()
            steps += rng.choices(([], ["write"], ["settle", "write"], ["settle", "repair"]), (3, 1, 3, 2))[0]
        return "; ".join([*steps, "settle", "repair"])

    def _installs(self):
        rng = self._rng
        kinds, parity = ["", *rng.sample(KINDS, rng.randrange(4))], rng.randrange(2)
        special = {"n1": KINDS[:2], "n5": KINDS[2:]}  # the first has a disk and a port, and the last is autoscaled
        for number, host in enumerate(HOSTS):
            kind = "syncobj" if self._syncobj else rng.choice(special.get(host, kinds))
            yield f"install {host} {kind}".strip() + " other" * (self._mixed and number % 2 == parity)

    def _some(self):
        return self._rng.sample(self._used, min(len(self._used), self._rng.choice((1, 1, 2, 2, 3, 5))))

    def _starts(self, hosts):
        for host in self._rng.sample(hosts, len(hosts)):
            yield from [f"start {host}", *["settle"] * (self._rng.random() < 0.15)]

    def _member(self, verb, host):
        return [f"member {verb} {host}"] * self._rng.choice((1, 1, 2))

    def _grow(self):
        rng = self._rng
        new = list(HOSTS[len(self._used) :][: rng.choice((1, 2, 2))])
        if not new:
            return self._starts(self._used)
        self._used += new
        self._joiners += new
        way = "render" if self._syncobj else rng.choice(("render", "join", "join", "standby"))
        steps = [
            *self._starts(new),
            *(step for host in new if rng.random() < 0.4 for step in self._member("add", host)),
        ]
        return [f"{way} {' '.join(self._used if way == 'render' else new)}", *rng.sample(steps, len(steps))]

    def _stop(self, hosts=None):
        return [f"{self._rng.choice(('close', 'kill'))} {' '.join(hosts or self._some())}"]

    def _restart(self):
        hosts = self._some()
        return [*self._stop(hosts), *self._starts(hosts)]

    def _lose_data(self):
        rng, wiped = self._rng, self._some()
        stopped = rng.choice((wiped, wiped, self._used))
        yield from [*self._stop(stopped), f"wipe {' '.join(wiped)}", *self._starts(stopped)]
        if rng.random() < 0.5:
            yield from ["settle"] * (rng.random() < 0.7) + self._member(rng.choice(("replace", "remove")), wiped[0])

    def _rebuild(self):
        """One node of a healthy cluster loses its data."""
        rng, host = self._rng, self._rng.choice(self._used)
        yield from ["repair", f"wipe {host}", *[f"join {host}"] * rng.randrange(2), f"start {host}", "settle"]
        yield from rng.choice(([], self._member("replace", host), [*self._member("remove", host), "settle"]))

    def _render(self):
        hosts = " ".join(self._used)
        return [f"render {hosts}", *[f"existing {hosts}"] * (self._rng.random() < 0.3), *self._restart()]

    def _command(self):
        rng, host = self._rng, self._rng.choice(self._used)
        verb = rng.choice(("add", "remove", "remove", *("promote", "demote", "replace") * (not self._syncobj)))
        yield from [f"lead {rng.choice(self._used)}"] * (rng.random() < 0.4) + self._member(verb, host)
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

    def _copy(self, host):
        self._copies.append((host, f"copy{len(self._copies) + 1}"))
        return f"copy {' '.join(self._copies[-1])}"

    def _backup(self):
        self._backups.append(f"backup{len(self._backups) + 1}")
        return f"backup {self._backups[-1]}"

    def _save(self):
        """Take a snapshot of a running node, or copy a stopped one, or make a backup."""
        host, way = self._rng.choice(("n1", *self._used)), self._rng.choice(("running", "running", "stopped", "backup"))
        if way == "stopped":
            return [*self._stop([host]), self._copy(host), f"start {host}"]
        return [self._copy(host) if way == "running" else self._backup()]

    def _revert(self):
        """A copy is put back, also after the node was removed."""
        rng = self._rng
        yield from [] if self._copies else [self._copy(rng.choice(self._used)), *self._grow()]
        host, name = rng.choice(self._copies)
        yield from ["repair"] * (rng.random() < 0.6) + [f"member remove {host}"] * (rng.random() < 0.25)
        yield f"revert {host} {name}"

    def _night(self):
        """All nodes but the first are stopped while it gets a snapshot, which is put back after they have returned."""
        others = self._used[1:]
        yield from ["repair", f"close {' '.join(others)}", self._copy("n1"), *self._starts(others), *self._grow()]
        yield from ["repair", f"revert n1 {self._copies[-1][1]}"]

    def _away(self, host):
        """A member is down for a while, perhaps without a vote."""
        rng = self._rng
        yield from ["repair"] * (rng.random() < 0.7)
        yield from [f"member demote {host}"] * (rng.random() < 0.4 and not self._syncobj)
        yield from [*self._stop([host]), rng.choice(("idle", "idle", "settle"))]

    def _restore(self):
        """A backup is restored on one machine, whose settings may name no other node."""
        rng, host = self._rng, self._rng.choice(self._used)
        yield from [] if self._backups else ["repair", self._backup()]
        yield from [*self._away(host), *[f"render {host}"] * rng.randrange(2)]
        yield from [f"restore {host} {rng.choice(self._backups)}", f"start {host}"]

    def _forget_join(self):
        """A node that once joined loses its data, and its settings list only itself."""
        host = self._rng.choice(self._joiners)
        yield from [*self._away(host), f"wipe {host}", f"render {host}", f"start {host}", "settle"]

    def _switch(self):
        host = self._rng.choice(self._used)
        return [f"switch {host}", f"start {host}"]
