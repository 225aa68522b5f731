"""The client library's leases and locks agree with the cluster. Each run needs a process of its own."""

import re
import subprocess
import sys

import pytest

from tests.compat.release import ROOT

IN_EACH_FORM = (
    "late grant",
    "belief in a revoked lease",
    "expiry of a lock in use",
    "end of max_hold",
    "timeout of a waiter",
    "waiter during an outage",
    "write with a stale token",
    "new leader",
)
IN_ANY_FORM = (
    "late renewal",
    "spare lease",
    "renewal after the deadline",
    "expiry of a lease in use",
    "successor beside a former holder",
    "waiter that queues again",
    "block that raises",
    "cancelled acquire",
)


def simulate(script, *options):
    command = [sys.executable, "-m", "tests.server_sim", "--script", script, *map(str, options)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.fixture(scope="module")
def sample():
    return simulate("locks", "--seeds", 2, "--verbose")


def test_programs_believe_only_what_the_cluster_has_granted(sample):
    assert sample.returncode == 0, sample.stdout[-5000:] + sample.stderr
    assert "2 of 2 seeds passed" in sample.stdout


def test_the_sample_reaches_the_states_in_which_a_belief_can_be_wrong(sample):
    reached = set(re.findall(r" reached +(\w+): (.*)", sample.stdout))
    assert {(form, state) for form in ("blocking", "asyncio") for state in IN_EACH_FORM} - reached == set()
    assert set(IN_ANY_FORM) - {state for _, state in reached} == set()


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("first", range(3, 43, 2))
def test_further_seeds_agree_with_the_cluster(first):
    done = simulate("locks", "--first", first, "--seeds", 2)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(1, 6))
def test_beliefs_stay_right_through_many_leader_changes(seed):
    done = simulate("locks 3 15", "--first", seed)
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr


@pytest.mark.exhaustive
def test_a_seed_repeats_exactly_and_reads_no_real_clock():
    done = simulate("locks 1 3", "--twice")
    assert done.returncode == 0, done.stdout[-5000:] + done.stderr
