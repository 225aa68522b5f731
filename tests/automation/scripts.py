"""Draws the script of a seed. It depends only on the seed, but what its steps meet depends on timing."""

from random import Random

HOSTS = ("n1", "n2", "n3", "n4", "n5")
KINDS = ("", "embedded", "embedded portless", "embedded ephemeral", "embedded ephemeral portless")
MOVES = 8


def draw_script(seed, *, syncobj=False, mixed=False):
    """Return a script for `steps.run_script`. In a `mixed` one, every other host begins with the other release."""
    return _Script(Random(seed), syncobj, mixed).draw()


class _Script:
    """Each move is a few steps that automation makes together. Half of them wait for their effect."""

    def __init__(self, rng, syncobj, mixed):
        self._rng, self._syncobj, self._mixed = rng, syncobj, mixed
        self._used = list(HOSTS[: rng.choice((1, 1, 2, 3, 3, 3))])

    def draw(self):
        rng = self._rng
        steps = [*self._installs(), f"found {' '.join(self._used)}"]
        moves = [self._grow, self._grow, self._restart, self._lose_data, self._rebuild, self._stop, self._render]
        moves += [self._command, self._command, self._visit, *[self._switch] * self._mixed]
        for number in range(MOVES):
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

    def _switch(self):
        host = self._rng.choice(self._used)
        return [f"switch {host}", f"start {host}"]
