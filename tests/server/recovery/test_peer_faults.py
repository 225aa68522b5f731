"""A peer fails between two requests of a recovery. `peer_faults` has the scenarios and the rules."""

import inspect
from random import Random

import pytest

from raftkv.admin.recovery import operation, survey
from raftkv.codec import operator_requests
from raftkv.server.recovery import absent, beginning, completion, descriptions, held, requests
from tests.scale import scaled
from tests.server.recovery.peer_faults.network import FAULTS
from tests.server.recovery.peer_faults.scenarios import SCENARIOS
from tests.server.recovery.peer_faults.sweep import all_trials, essential_trials, run, steps_of

SWEPT = [name for name in SCENARIOS if name != "first_lost"]
"""That scenario consists of two faults already."""


@pytest.mark.parametrize("scenario", SWEPT)
def test_a_failed_peer_costs_at_most_a_repeated_command(scenario):
    for faults in essential_trials(scenario):
        run(scenario, faults)


def test_a_recovery_can_be_repeated_after_its_first_node_has_lost_the_new_epoch():
    assert sum(step.request == "Recover" and step.moment == "reply" for step in steps_of("first_lost")) == 2


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("scenario", SWEPT)
def test_no_fault_at_any_kind_of_step_breaks_a_recovery(scenario):
    for faults in all_trials(scenario, repeats=False):
        run(scenario, faults)


@pytest.mark.exhaustive
@pytest.mark.parametrize("scenario", SWEPT)
def test_no_fault_at_any_step_breaks_a_recovery(scenario):
    for faults in all_trials(scenario):
        run(scenario, faults)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(10)))
def test_a_second_fault_while_the_first_is_handled_breaks_no_recovery(seed):
    rng = Random(seed)
    for scenario in [*SCENARIOS] * 3:
        first = rng.randint(1, len(steps_of(scenario)))
        run(scenario, {first: rng.choice(FAULTS), first + rng.randint(1, 12): rng.choice(FAULTS)})


def test_a_trial_repeats_exactly():
    assert run("majority", {20: "crash"}) == run("majority", {20: "crash"}) != steps_of("majority")


def test_the_scenarios_send_every_request_of_a_recovery():
    modules = operation, survey, absent, beginning, completion, descriptions, held, requests
    kinds = {kind for module in modules for kind in vars(module).values() if inspect.isclass(kind)}
    wanted = {kind.__name__ for kind in kinds if operator_requests.Request in kind.__bases__}
    assert {step.request for scenario in SCENARIOS for step in steps_of(scenario)} == {*wanted, "Hello", "ShowEpoch"}
