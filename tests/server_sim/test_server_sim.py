"""The simulation as a whole. Each test starts a process, because the simulated world cannot be uninstalled."""

import difflib
import re
import shlex
import subprocess
import sys
import threading
from concurrent.futures import Future

import pytest

from tests.compat.release import ROOT
from tests.server_sim import excuses
from tests.server_sim.scenarios import KNOWN_FAULTS, SCENARIOS
from tests.server_sim.scripts import PEER_FAULTS, draw_script
from tests.server_sim.steps import Operator

THREE = "network names; install n1; install n2; install n3 embedded ephemeral; load busy; create n1 n2 n3"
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


@pytest.mark.parametrize(
    "scenario", ["vanished-initial-member-still-seems-connected", "moved-first-node-returns-empty"]
)
def test_a_wiped_initial_member_is_found(scenario):
    done = simulate("--script", scenario, "--seeds", 6)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "6 seeds were checked to their end without an excuse" in done.stdout


def test_a_repair_waits_for_a_node_that_several_initial_members_refuse():
    script = "network lan; install n1; install n2; install n3; install n4; create n1 n2 n3; start n4; repair"
    done = simulate("--script", script, "--verbose")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "voters=['n1', 'n2', 'n3', 'n4']" in done.stdout


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("first", range(1, 300, 5))
def test_a_disaster_takes_one_command_however_often_that_is_interrupted(first):
    done = simulate("--script", "disaster", "--first", first, "--seeds", 5)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("first", range(0, 58, 2))
@pytest.mark.parametrize("fault", PEER_FAULTS)
def test_a_recovery_survives_a_peer_that_fails_before_any_dial(fault, first):
    done = simulate("--script", f"disaster majority peer-{fault}", "--first", first, "--seeds", 2)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.sample(1)
@pytest.mark.parametrize("number", range(1, 5))
@pytest.mark.parametrize("fault", PEER_FAULTS)
def test_an_empty_node_joins_although_a_peer_fails_before_any_dial(fault, number):
    script = "network lan; install n1; install n2; install n3; recommended; create n1 n2 n3; wipe n3"
    done = simulate("--script", f"{script}; trip n3 {number} {fault}; settle; repair")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_a_recovery_does_not_overlook_a_running_member_that_only_the_backup_names():
    done = simulate("--script", "disaster unlisted none")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.parametrize("state", ["working", "survivor", "cut-off"])
def test_a_recovery_at_new_addresses_reaches_the_members_with_the_same_names(state):
    done = simulate("--script", f"disaster moved {state}", "--seeds", 2)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.parametrize("state", ["all", "majority", "behind", "listed", "uploading", "split"])
def test_a_service_is_recovered_through_its_name_unless_its_cluster_may_run(state):
    done = simulate("--script", f"disaster service {state}")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_the_checks_fail_until_every_node_has_joined_a_recovery():
    done = simulate("--script", "disaster majority straggler", "--seeds", 2)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_a_sharded_cluster_is_recovered_and_restored_one_group_at_a_time():
    done = simulate("--script", "disaster sharded")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("first", range(1, 100, 2))
def test_instances_with_the_same_settings_create_one_cluster_and_keep_it(first):
    done = simulate("--script", "service", "--first", first, "--seeds", 2)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_seeds_draw_every_step():
    drawn = {step.split()[0] for seed in range(300) for step in draw_script(seed).split(";")}
    assert drawn == {name for name in vars(Operator) if not name.startswith("_")}


def test_every_other_seed_takes_no_step_that_the_manual_advises_against():
    for script in map(draw_script, range(0, 600, 2)):
        assert "; recommended;" in script
        assert not re.search(r"unflagged|ephemeral|; (render|restore|tune|advertise|recover n\d)\b", script)


def test_every_excuse_is_explained_and_the_manual_lists_every_known_fault():
    names = {value for name, value in vars(excuses).items() if name.isupper() and isinstance(value, str)}
    page = (ROOT / "docs" / "internals" / "testing.md").read_text()
    assert names >= KNOWN_FAULTS.keys()
    assert not [name for name in names if f"`{name}`" not in (page if name in KNOWN_FAULTS else excuses.__doc__)]


@pytest.mark.long
@pytest.mark.sample(2)
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_a_scenario_keeps_the_rules(scenario):
    done = simulate("--script", scenario, "--strict")
    assert done.returncode == 0, done.stdout + done.stderr


class KnownFault(Exception):
    """The product or the simulation has shown a fault that the manual lists."""


@pytest.mark.long
@pytest.mark.xfail(raises=KnownFault, reason="see Known faults in docs/internals/testing.md")
@pytest.mark.parametrize("name", KNOWN_FAULTS)
def test_the_script_of_a_known_fault_keeps_the_rules(name):
    done = simulate("--script", name, "--strict", "--seeds", 10, "--jobs", 1, "--until", ".")
    if re.search(rf"^seed \d+: known-fault: .*\({name}\)", done.stdout):
        raise KnownFault(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
@pytest.mark.xfail(raises=KnownFault, reason="see False alarms in docs/internals/testing.md")
def test_the_operator_mounts_no_volume_over_the_last_copy_of_a_write():
    script = (
        "network lan; install n1; install n2; install n3; recommended; create n1 n2 n3; unmount n2; start n2; settle; "
        "write; pause 0.2; kill n1 n2 n3; wipe n1 n3"
    )
    by_the_manual, done = (
        simulate("--script", f"{script}; recover; repair"),
        simulate("--script", f"{script}; repair", "--until", "."),
    )
    assert by_the_manual.returncode == 0, by_the_manual.stdout + by_the_manual.stderr
    if "(survivor-lacks-writes), although every step was a recommended one" in done.stdout:
        raise KnownFault(done.stdout)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_a_seed_repeats_exactly_and_reads_no_real_clock():
    script = (
        f"{THREE}; backup b; copy n1 c; vanish n1; move n1; revert n1 c files; repair; restore n2 b; start n2; repair"
    )
    checked, plain = simulate("--script", script, "--verbose", "--twice"), simulate("--script", script, "--verbose")
    assert checked.returncode == 0, checked.stdout + checked.stderr
    assert log_of(checked) == log_of(plain) != log_of(simulate("--script", script, "--verbose", "--first", 2))


def iterate_over_sets(patch):
    for kind in threading.Thread, Future:
        created = [kind() for _ in range(20)]
        assert list(set(created)) == created


@pytest.mark.long
def test_no_address_decides_the_order_of_a_set_of_threads_or_futures():
    done = simulate("--script", "install n1", "--mutant", f"{__name__}:{iterate_over_sets.__name__}")
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.long
def test_a_failure_is_shortened_and_its_command_replays_it():
    script = f"{SCENARIOS['follower-restarts']}; pause 1".replace("; kill", "; lead n1; write; settle; kill")
    found = simulate("--mutant", LOCAL_READS, "--script", script, "--shorten", "--jobs", 1)
    command = shlex.split(re.search(r"To replay it: (.*)", found.stdout)[1])
    assert command[-1].count(";") < script.count(";") - 3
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
    done = simulate("--script", "install n1; create n1", "--twice", "--mutant", f"{__name__}:{leak.__name__}")
    assert done.returncode == 1
    assert re.search(rf"^seed 1: error: .*{name}.* is not simulated", done.stdout), done.stdout + done.stderr


@pytest.mark.long
def test_an_excused_case_is_counted():
    done = simulate("--script", "second-cluster-is-reached")
    assert done.returncode == 0, done.stdout + done.stderr
    assert "excused in 1 seeds, first 1: settings-and-directory-were-both-replaced" in done.stdout
    assert "0 seeds were checked to their end without an excuse" in done.stdout


@pytest.mark.long
def test_nothing_is_excused_after_recommended_steps():
    done = simulate("--script", f"recommended; {SCENARIOS['second-cluster-is-reached']}")
    assert done.stdout.startswith("seed 1: recommended-steps-lose-nothing"), done.stdout + done.stderr


@pytest.mark.long
def test_a_write_leaves_the_ledger_under_an_excuse():
    script = "install n1; install n2; create n1; standby n2; start n2; repair; kill n2; write; wipe n1; repair"
    assert "excused in 1 seeds, first 1: survivor-lacks-writes" in simulate("--script", script).stdout


@pytest.mark.long
def test_the_digests_show_a_patch_that_changes_a_wait(tmp_path):
    path, line = "raftkv/server/startup/creation.py", "_MARGIN_SECONDS: Final = 0.05\n"
    source = (ROOT / path).read_text().splitlines(keepends=True)

    def digests(new_line):
        changed = [new_line if one == line else one for one in source]
        (tmp_path / "diff").write_text("".join(difflib.unified_diff(source, changed, f"a/{path}", f"b/{path}")))
        done = simulate("--script", "install n1; create n1", "--digests", "--patch", tmp_path / "diff")
        return re.findall(r"^digest of .*", done.stdout, re.MULTILINE)

    (commented,), (slower,) = digests(f"{line[:-1]}  # a comment\n"), digests(line.replace("0.05", "0.5"))
    assert commented in simulate("--script", "install n1; create n1", "--digests").stdout
    assert commented != slower


@pytest.mark.long
def test_another_checkout_is_run(tmp_path):
    (tmp_path / "raftkv" / "server").mkdir(parents=True)
    (tmp_path / "raftkv" / "__init__.py").write_text("raise SystemExit('the other checkout')")
    assert "the other checkout" in simulate("--on", tmp_path).stderr
