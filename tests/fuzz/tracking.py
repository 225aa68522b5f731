"""Fuzzes the options of CLIENT TRACKING. Each line of an input holds the arguments of one request."""

from itertools import permutations

from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.node.router.harness import RouterHarness


def run(data: bytes) -> None:
    """Check that each request gets a reply, that prefixes never overlap, and that closing frees them."""
    node = RouterHarness(emulates_redis=True)
    for line in data.splitlines()[:8]:
        replies = node.do([b"CLIENT", b"TRACKING", *line.split()[:40]])
        expect(len(replies) == 1 and not node.replica.machine.faults, "a request failed inside")
        prefixes = filter(None, node.router.tracking.prefixes.trackers)  # as in Redis, the default one may overlap
        expect(not any(one.startswith(other) for one, other in permutations(prefixes, 2)), "prefixes overlap")
    node.router.closed(1)
    expect(not node.router.tracking.prefixes.items, "prefixes outlive their connection")


def seeds() -> list[bytes]:
    """Return each option."""
    return [b"ON BCAST PREFIX a PREFIX b NOLOOP\nON BCAST PREFIX ab", b"on optin redirect 1\nOFF\nON OPTOUT"]


TARGET = Target("tracking", run, seeds)
