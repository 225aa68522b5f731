"""The release check resumes, goes on after a failure, and counts only real passes."""

import sys

import click
import pytest

from tests.release import runner
from tests.release.results import Result, slowest
from tests.release.runner import Job, ReleaseCheck
from tests.repositories import commit_all

pytestmark = pytest.mark.long


@pytest.fixture
def root(tmp_path):
    (tmp_path / ".gitignore").write_text("build\n__pycache__\n")
    (tmp_path / "test_one.py").write_text("import pytest\ndef test_one(): pytest.skip()\n")
    commit_all(tmp_path)
    return tmp_path


def job(name, command="true", inputs=()):
    return Job(name, f"echo {name} >> build/started; {command}", alone=True, inputs=inputs)


def run(root, jobs, time_for=99):
    """Return the verdict, and the names of the jobs that were started."""
    check = ReleaseCheck(root)
    started = root / "build/started"
    started.parent.mkdir(exist_ok=True)
    started.write_text("")
    check.run(jobs, lambda: len(started.read_text().split()) < time_for)
    return check.report(jobs), started.read_text().split()


def test_it_goes_on_after_a_failure_and_resumes_with_the_jobs_that_have_not_run(root, capsys):
    jobs = [job("a", "test -e build/repaired"), job("b"), job("c")]
    assert run(root, jobs, time_for=2) == (False, ["a", "b"])
    assert capsys.readouterr().out.endswith("1 of 3 jobs passed\nfailed: a\nnot run: c\n")
    (root / "build/repaired").touch()
    assert run(root, jobs) == (True, ["c", "a"])
    assert run(root, jobs) == (True, [])


def test_a_job_that_has_not_run_is_no_pass(root):
    assert run(root, [job("a"), job("b")], time_for=1) == (False, ["a"])


def test_results_hold_only_for_their_commit(root):
    assert run(root, [job("a")]) == (True, ["a"])
    (root / "new.py").touch()
    with pytest.raises(click.ClickException):
        ReleaseCheck(root)
    commit_all(root)
    assert run(root, [job("a")]) == (True, ["a"])


def test_a_result_holds_for_other_commits_until_an_input_changes(root):
    (root / "source").mkdir()
    (root / "source/one.py").touch()
    commit_all(root)
    jobs = [job("a", inputs=("source", "test_one.py")), job("b")]
    assert run(root, jobs) == (True, ["a", "b"])
    for changed, started in (("README.md", ["b"]), ("source/two.py", ["a", "b"]), ("test_one.py", ["a", "b"])):
        (root / changed).write_text("changed")
        commit_all(root)
        assert run(root, jobs) == (True, started)


def test_a_result_holds_only_for_its_command_and_python(root, monkeypatch):
    one, other = (job("a", f"echo --seed {seed}", ("test_one.py",)) for seed in (1, 2))
    assert [run(root, [each])[1] for each in (one, other, one)] == [["a"], ["a"], []]
    monkeypatch.setattr(sys, "version", "another")
    assert run(root, [one]) == (True, ["a"])


def test_a_job_reads_only_the_files_that_were_made_from_the_same_inputs(root):
    writer, reader = (job(name, f'{name} "$RESULTS/report"', ("test_one.py",)) for name in ("touch", "cat"))
    run(root, [writer])
    (root / "README.md").touch()
    commit_all(root)
    assert run(root, [reader]) == (True, ["cat"])
    (root / "test_one.py").write_text("changed")
    commit_all(root)
    assert run(root, [reader]) == (False, ["cat"])


def test_an_input_that_does_not_exist_is_refused(root):
    with pytest.raises(click.ClickException):
        run(root, [job("a", inputs=("renamed",))])


def test_a_pass_does_not_hide_an_earlier_failure_or_its_log(root, capsys):
    repeats_itself = job("b", "echo 1 failed, 2 passed in 0.1s; echo 1 passed in 0.1s")
    jobs = [job("a", "cat build/repaired"), repeats_itself, job("c")]
    run(root, jobs)
    (root / "build/repaired").write_text("all is well")
    assert run(root, jobs) == (True, ["a"])
    assert capsys.readouterr().out.endswith("3 of 3 jobs passed\npassed after a failure: a b\n")
    logs = {log.name: "all is well" in log.read_text() for log in root.glob("build/release-check/*/a.*log")}
    assert logs == {"a.log": False, "a.2.log": True}


def test_the_report_has_the_ten_slowest_jobs_by_their_last_attempt():
    results = {f"job-{seconds}": [Result("", "", "", seconds)] for seconds in range(12)} | {"not-run": []}
    results["job-0"].insert(0, Result("", "", "timeout", 1800))
    _, *lines = slowest(results)
    assert [line.split() for line in lines] == [[str(seconds), "s", f"job-{seconds}"] for seconds in range(11, 1, -1)]


def test_an_edit_during_a_job_fails_it_and_ends_the_run(root):
    edit = job("a", "echo >> test_one.py")
    check = ReleaseCheck(root)
    assert run(root, [edit, job("b")]) == (False, ["a"])
    assert check.result_of(edit).failure


def test_a_job_that_skips_every_test_fails(root):
    skipping = job("a", f"PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 '{sys.executable}' -m pytest -q")
    assert run(root, [skipping]) == (False, ["a"])
    assert ReleaseCheck(root).result_of(skipping).skipped == 1


def test_a_hung_job_fails(root, monkeypatch):
    monkeypatch.setattr(runner, "TIMEOUT_S", 0.1)
    hung = job("a", "sleep 300")
    run(root, [hung])
    assert ReleaseCheck(root).result_of(hung).failure == "timeout"


def test_two_jobs_run_at_once_and_before_those_that_run_alone(root):
    meet = "mkfifo build/pipe || true; "
    writer, reader = Job("writer", meet + "echo x > build/pipe"), Job("reader", meet + "cat build/pipe > build/read")
    assert run(root, [job("a", "test -s build/read"), writer, reader]) == (True, ["a"])


def test_background_jobs_run_beside_two_others_at_the_lowest_priority(root):
    meet = "mkfifo build/pipe-{0} || true; "
    readers = [Job(f"reader-{n}", meet.format(n) + f'test "$(cat build/pipe-{n})" = 19') for n in (1, 2)]
    writers = [Job(f"writer-{n}", meet.format(n) + f"nice > build/pipe-{n}", background=True) for n in (1, 2)]
    assert run(root, [*readers, *writers]) == (True, [])


def test_a_large_job_runs_beside_background_jobs_and_before_the_ordinary_ones(root):
    meet = "mkfifo build/pipe || true; "
    large = Job("large", meet + "cat build/pipe > build/read", large=True)
    background = Job("background", meet + "echo x > build/pipe", background=True)
    assert run(root, [Job("ordinary", "test -s build/read"), large, background]) == (True, [])


def test_the_timeout_of_a_background_job_limits_its_cpu_time(root):
    assert run(root, [Job("a", f'test "$(ulimit -t)" = {runner.TIMEOUT_S}', background=True)]) == (True, [])
