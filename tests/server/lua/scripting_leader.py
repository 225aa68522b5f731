"""A leader that runs scripts, with control over when each dry run ends."""

from raftkv.sim.env.interpreter import ADD, ScriptedInterpreter
from tests.node.router.harness import RouterHarness
from tests.server.lua.rig import words

ADD_ONE = [b"EVAL", ADD, b"1", b"n", b"1"]


def leader(**settings):
    """Return a leader at the newest machine version, with connections 1 and 2."""
    harness = RouterHarness(**settings)
    harness.lead()
    harness.router.open(2, "")
    settle(harness, "del k")
    return harness


def settle(harness, *requests, connection=1):
    """Send `requests`, commit everything, and return the connection's new replies."""
    before = len(harness.answers(connection))
    harness.do(*requests, connection=connection)
    for _ in range(10):
        harness.commit()
        harness.confirm()
        harness.flush()
    return harness.answers(connection)[before:]


def hold_dry_runs(harness):
    """Keep each dry run from ending, and return a function that ends the oldest."""
    held = []
    harness.router.run_scripts_in(ScriptedInterpreter(), lambda work, done: held.append((work, done)))

    def finish():
        work, done = held.pop(0)
        done(work())
        harness.flush()

    return finish


def script(source, *arguments):
    return words(["EVAL", source, 0, *arguments])
