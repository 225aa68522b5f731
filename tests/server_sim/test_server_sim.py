"""The simulation as a whole. Each test starts a process, because the simulated world cannot be uninstalled."""

import re
import shlex
import subprocess
import sys

import pytest

from tests.automation.scripts import draw_script
from tests.compat.release import ROOT, HistoryMissing, archive_of
from tests.server_sim.steps import Operator

THREE = "network names; install n1; install n2; install n3 embedded ephemeral; load busy; found n1 n2 n3"
LOCAL_READS = "tests.mutants.server_sim:a_restarted_node_reads_its_old_state"


def simulate(*options):
    command = [sys.executable, "-m", "tests.server_sim", *map(str, options)]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def log_of(done):
    return [line for line in done.stdout.splitlines() if re.match(r" *\d+\.\d{6} ", line)]


def test_a_cluster_survives_a_vanished_machine():
    done = simulate("--script", f"{THREE}; vanish n1; write; start n1; repair", "--verbose")
    assert done.returncode == 0, done.stdout + done.stderr
    assert {line.split()[1] for line in log_of(done)} == {"n1", "n2", "n3", "operator", "client"}


def test_a_wiped_founder_is_found_while_its_vanished_predecessor_still_seems_connected():
    script = "network lan; install n1; install n2; found n1 n2; vanish n2; wipe n2; render n2; start n2; pause 5"
    done = simulate("--script", script, "--seeds", 4)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "excused" not in done.stdout


def test_a_wiped_founder_is_found_at_the_address_to_which_it_has_moved():
    grown = "network lan; install n1; install n2; found n1; start n2; repair; close n1; move n1; start n1; repair"
    done = simulate("--script", f"{grown}; kill n1; pause 7; wipe n1; start n1; pause 5", "--seeds", 2)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "excused" not in done.stdout


def test_the_seeds_draw_every_step():
    scripts = [draw_script(seed, simulated=True) for seed in range(300)]
    drawn = {step.split()[0] for script in scripts for step in script.split(";")}
    assert drawn == {name for name in vars(Operator) if not name.startswith("_")}


@pytest.mark.long
def test_a_seed_repeats_exactly_and_reads_no_real_clock():
    script = (
        f"{THREE}; backup b; copy n1 c; vanish n1; move n1; revert n1 c files; repair; restore n2 b; start n2; repair"
    )
    checked, plain = simulate("--script", script, "--verbose", "--twice"), simulate("--script", script, "--verbose")
    assert checked.returncode == 0, checked.stdout + checked.stderr
    assert log_of(checked) == log_of(plain) != log_of(simulate("--script", script, "--verbose", "--first", 2))


@pytest.mark.long
def test_a_failure_is_shortened_and_its_command_replays_it():
    found = simulate("--mutant", LOCAL_READS, "--seeds", 30, "--jobs", 1)
    command = shlex.split(re.search(r"To replay it: (.*)", found.stdout)[1])
    failed_seed = int(re.search(r"^seed (\d+)", found.stdout)[1])
    assert command[-1].count(";") < draw_script(failed_seed, simulated=True).count(";") / 2
    replayed = simulate(*command[3:])
    assert (found.returncode, replayed.returncode) == (1, 1)
    assert log_of(replayed) == log_of(found)
    assert "VIOLATION of no-stale-read" in replayed.stdout


def _leak(patch, use):
    from raftkv.server.server import Server

    prepare = Server._prepare_run
    patch.setattr(Server, "_prepare_run", lambda server: (use(), prepare(server)))


def open_a_real_socket(patch):
    import _socket

    _leak(patch, _socket.socket)


def read_the_real_clock(patch):
    from datetime import datetime

    _leak(patch, lambda: datetime.now())


@pytest.mark.long
@pytest.mark.parametrize(("leak", "name"), [(open_a_real_socket, "socket.__new__"), (read_the_real_clock, "now")])
def test_a_leak_fails_the_run(leak, name):
    done = simulate("--script", "install n1; found n1", "--twice", "--mutant", f"{__name__}:{leak.__name__}")
    assert done.returncode == 1
    assert re.search(rf"^seed 1: error: .*{name}.* is not simulated", done.stdout), done.stdout + done.stderr


@pytest.mark.long
def test_an_excused_case_is_counted():
    script = "install n1; install n2; found n1; standby n2; start n2; repair; partition n1 n2; wipe n2; render n2"
    done = simulate("--script", f"{script}; start n2; pause 3; repair")
    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(r"excused +1 times: empty-founder-meets-no-member", done.stdout)


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize(
    ("release", "seed", "fault"),
    [
        ("0.10.0", 15, "founds a second cluster"),
        ("0.10.0", 120, "serves a restored backup"),
        ("0.10.0", 40, "without committed entries.* has stopped"),
        ("0.11.0", 74, "without committed entries"),
    ],
)
def test_a_seed_finds_the_fault_of_a_release(release, seed, fault):
    try:
        archive_of(release)
    except HistoryMissing as error:
        pytest.skip(str(error))
    done = simulate("--on", release, "--first", seed, "--seeds", 1, "--keep-going")
    assert re.search(rf"^seed {seed}: .*{fault}", done.stdout), done.stdout + done.stderr


@pytest.mark.long
def test_another_checkout_is_run(tmp_path):
    (tmp_path / "raftkv" / "server").mkdir(parents=True)
    (tmp_path / "raftkv" / "__init__.py").write_text("raise SystemExit('the other checkout')")
    assert "the other checkout" in simulate("--on", tmp_path).stderr
