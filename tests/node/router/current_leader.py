"""A leader whose state is at the current machine version."""

from tests.node.router.harness import RouterHarness


def leader():
    """A leader that has applied an entry, so that its state is at the current version."""
    harness = RouterHarness()
    harness.lead()
    harness.do("SET first 1")
    harness.commit()
    return harness
