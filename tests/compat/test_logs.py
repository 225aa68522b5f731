"""Version 1 log entries are applied exactly as release 0.1.0 applied them. Any difference would make a mixed cluster diverge."""

import pytest

from tests.compat.internals import StateMachine
from tests.compat.recordings import DATA, abridged, load_log

QUICK = ("random_commands", "spent_budget", "scripts", "rare_errors", "sessions", "malformed", "expiry")
SLOW = ("long_values", "large_collections")
RESTART_EVERY = 7


@pytest.mark.parametrize("name", [*QUICK, *(pytest.param(name, marks=pytest.mark.long) for name in SLOW)])
def test_recorded_log_gives_the_same_replies_and_digests(name):
    """Every reply and the digest after every entry match byte for byte, also across restarts."""
    machine = StateMachine()
    for index, step in enumerate(load_log(DATA / "logs" / f"{name}.msgpack.xz"), 1):
        if step.is_batch:
            groups = machine.apply_batch(index, step.term, step.payload)
            assert [group[:3] for group in groups] == [group[:3] for group in step.groups], f"entry {index}"
            replies = [abridged(reply) for group in groups for reply in group[3]]
            recorded = [reply for group in step.groups for reply in group[3]]
            for number, (reply, expected) in enumerate(zip(replies, recorded, strict=True)):
                assert reply == expected, (
                    f"entry {index}, command {number} {step.requests[number : number + 1]} of {step.requests}"
                )
        else:
            machine.apply_other(index, step.term, step.payload)
        assert machine.digest == step.digest, (
            f"entry {index} has the same replies but writes other rows: {step.requests}"
        )
        if index % RESTART_EVERY == 0:
            machine.restart()
