"""The scenarios of a shared connection run briefly with real servers."""

from functools import partial

import pytest

from raftkv_bench.loads.handlers import Application
from raftkv_bench.scenarios import Scenario, run
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.targets import SHARED_CONNECTION_TARGETS, target_tables
from raftkv_bench.workloads import shared_connection
from tests.benchmarks.recording_progress import RecordingProgress


def run_trial(title, trial, directory):
    return run("full", [Scenario(title, {Raftkv.name: trial})], [Raftkv], directory, RecordingProgress())


@pytest.mark.long
def test_every_application_waits_for_the_delay_and_every_target_gets_a_verdict(tmp_path):
    trial = partial(shared_connection.round_trips, version=Raftkv, seconds=0, round_trip_s=0.01)
    results = run_trial(shared_connection.ROUND_TRIPS, trial, tmp_path)
    assert results.failed == []
    assert len(results.figures) == 2 * len(shared_connection.APPLICATIONS)
    assert min(figure.median for figure in results.figures) >= 1
    assert sum(len(table.rows) for table in target_tables(results)) == len(SHARED_CONNECTION_TARGETS)


@pytest.mark.exhaustive
def test_an_error_reply_fails_the_trial_instead_of_counting_as_a_request(tmp_path):
    wrong = Application("wrong", 2, lambda rng: [[(b"PING",), (b"HGETALL", b"page:0")]])
    applications = (shared_connection.MANY_CONNECTIONS[0], wrong)
    trial = partial(shared_connection.costs, systems=(Raftkv,), seconds=0, applications=applications)
    results = run_trial(shared_connection.COSTS, trial, tmp_path)
    assert ["WRONGTYPE" in line for line in results.failed] == [True]
    assert {figure.name.rpartition(",")[0] for figure in results.figures} == {applications[0].name}
