"""Every retry of the importer ends, and the advice after each kind of stop leads to a finished move."""

import re
import shlex
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from raftkv.admin.redis_import.follow import claim, follower, run
from raftkv.client.direct import Unreachable
from raftkv.errors import Unavailable
from raftkv_cli.devcluster.processes import HOST, Ports
from raftkv_cli.main import main
from raftkv_cli.redis_import.console import TerminalConsole
from tests.cli.follow.sides import Sides, end_lease, running_node
from tests.e2e.redis_data import running_redis

pytestmark = pytest.mark.long


@pytest.fixture(autouse=True)
def cut_over_at_once(monkeypatch):
    monkeypatch.setattr(follower, "QUIET_S", 0.01)
    monkeypatch.setattr(TerminalConsole, "offer_cutover", lambda console: setattr(console, "requests", 1))


def stopped_by(sides, effect):
    """Return the output of a move that meets `effect` after its full pass."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(follower.Follower, "verify", Mock(side_effect=effect))
        result = sides.run_import("--follow")
    assert result.exit_code == 1, result.output
    return result.output


def paste(advice):
    for line in re.findall(r"`raftkv ([^`]*)`", advice):
        result = CliRunner().invoke(main, shlex.split(line), input="FLUSHALL\nFUNCTION FLUSH\n")
        assert result.exit_code == 0, result.output


def assert_finishes(sides):
    result = sides.run_import("--follow")
    assert result.exit_code == 0, result.output
    sides.assert_equal()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_stopped_move_continues_or_after_a_restart_starts_again(tmp_path, restarts):
    ports = Ports.free(1)
    with running_redis(tmp_path) as source, ExitStack() as node:
        sides = Sides(source, node.enter_context(running_node(tmp_path, ports)))
        sides.change("SET k 1")
        advice = stopped_by(sides, Unavailable("the quota is full"))
        if restarts:
            node.close()
            sides.target = node.enter_context(running_node(tmp_path, ports))
            paste(advice)
        assert_finishes(sides)


def test_a_move_starts_again_from_the_new_primary(sides, tmp_path):
    sides.change("SET k old")
    with running_redis(tmp_path) as primary:
        primary.call("SET", "k", "new")
        port = primary.address.partition(":")[2]
        advice = stopped_by(sides, lambda _: sides.source.call("REPLICAOF", HOST, port))
        assert primary.address in advice
        paste(advice)
        assert_finishes(Sides(primary, sides.target))


@pytest.mark.parametrize("error", [Unreachable("the cause"), follower.FeedGap("the cause")])
def test_full_passes_that_keep_failing_end_with_their_cause(sides, monkeypatch, error):
    retries = run._Retries(timeout_s=0)
    monkeypatch.setattr(run, "_Retries", lambda timeout_s: retries)
    monkeypatch.setattr(run, "_RECONNECT_PAUSE_S", 0)
    output = stopped_by(sides, [error] * run.MAX_FAILED_PASSES)
    assert "the cause" in output.partition("Error:")[2]


def test_flushes_during_every_full_pass_do_not_end_the_import(sides, monkeypatch):
    retries, copy_all = run._Retries, follower.Follower.copy_all
    flushes = ["FLUSHDB"] * (run.MAX_FAILED_PASSES + 1)

    def flushing(self):
        if flushes:
            sides.change(flushes.pop(), "SET k v")
        copy_all(self)

    monkeypatch.setattr(run, "_Retries", lambda timeout_s: retries(0))
    monkeypatch.setattr(follower.Follower, "copy_all", flushing)
    assert_finishes(sides)
    assert not flushes


def test_an_importer_that_keeps_losing_its_lease_stops(sides, monkeypatch):
    monkeypatch.setattr(claim, "_MAX_LOST_LEASES", 2)
    with sides.following():
        end_lease(sides)
        sides.claim.check_lock()
        end_lease(sides)
        with pytest.raises(Unavailable):
            sides.claim.check_lock()
