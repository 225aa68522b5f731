"""Log entries are applied exactly as their release applied them. Any difference would make a mixed cluster diverge."""

import pytest

from tests.compat.internals import StateMachine
from tests.compat.recordings import DATA, abridged, load_log, load_logs
from tests.compat.release import COMMITS

QUICK = ("random_commands", "spent_budget", "scripts", "rare_errors", "malformed", "expiry")
SLOW = ("sessions", "long_values", "large_collections")
RESTART_EVERY = 7


def check_replay(name, steps):
    """Assert that every reply, cost and digest matches byte for byte, also across restarts."""
    machine = StateMachine()
    for index, step in enumerate(steps, 1):
        if step.is_batch:
            groups = machine.apply_batch(index, step.term, step.payload)
            assert [group[:3] for group in groups] == [group[:3] for group in step.groups], f"{name}: entry {index}"
            replies = [abridged(reply) for group in groups for reply in group[3]]
            recorded = [reply for group in step.groups for reply in group[3]]
            for number, (reply, expected) in enumerate(zip(replies, recorded, strict=True)):
                assert reply == expected, (
                    f"{name}: entry {index}, command {number} {step.requests[number : number + 1]} of {step.requests}"
                )
            assert step.load in (None, machine.load), f"{name}: entry {index} has another cost: {step.requests}"
        else:
            machine.apply_other(index, step.term, step.payload)
        assert machine.digest == step.digest, (
            f"{name}: entry {index} has the same replies but writes other rows: {step.requests}"
        )
        if index % RESTART_EVERY == 0:
            machine.restart()


@pytest.mark.parametrize("name", [*QUICK, *(pytest.param(name, marks=pytest.mark.long) for name in SLOW)])
def test_version_1_logs_give_the_same_replies_and_digests(name):
    """Error texts and the costs of commands count too."""
    check_replay(name, load_log(DATA / "0.1.0" / "logs" / f"{name}.msgpack.xz"))


@pytest.mark.parametrize("part", range(4))
@pytest.mark.parametrize("release", [*COMMITS][1:])
@pytest.mark.long
def test_later_logs_give_the_same_replies_costs_and_digests(release, part):
    """They include scripts, users, databases, rank indexes, coordination and tasks, and later packed rows, effects and splits."""
    for name, steps in load_logs(DATA / release / "logs" / "tests.msgpack.xz")[part::4]:
        check_replay(name, steps)


@pytest.mark.long
@pytest.mark.parametrize("release", [*COMMITS][4:])
def test_long_names_and_strings_are_stored_as_their_release_did(release):
    """The log has writes to parts of strings of several MB, and changes of their TTLs."""
    check_replay("long_data", load_log(DATA / release / "logs" / "long_data.msgpack.xz"))
