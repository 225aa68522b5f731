"""Arranges procedures in chains, so that few runs cover all their ordered pairs."""

import random

EACH_CHAINS = 4
FIRST_ONLY = "upgrade"
"""It needs a cluster that still runs the last release."""
LAST_ONLY = "shard"
"""The other procedures are for one group."""


def tour(names):
    """Return n² + 1 names in which each ordered pair of the n `names` occurs once, also that of a name with itself."""
    # Hierholzer's algorithm, on the complete directed graph with loops.
    unused = {name: list(names) for name in names}
    path, circuit = [names[0]], []
    while path:
        if unused[path[-1]]:
            path.append(unused[path[-1]].pop())
        else:
            circuit.append(path.pop())
    return circuit[::-1]


def chains_of_pairs(names):
    """Divide the tour into n chains of n pairs. Each begins with the last procedure of the one before it."""
    whole, count = tour(names), len(names)
    return [whole[start : start + count + 1] for start in range(0, count**2, count)]


def chains_of_each(names, seed):
    """Divide `names` among `EACH_CHAINS` chains."""
    order = random.Random(seed).sample(list(names), len(names))
    order.sort(key=lambda name: (name != FIRST_ONLY, name == LAST_ONLY))
    return [order[start::EACH_CHAINS] for start in range(EACH_CHAINS)]
