"""The release check resumes, goes on after a failure, and counts only real passes."""

import compileall
import sys
from dataclasses import replace

import click
import pytest

from tests.release import inputs, runner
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


def job(name, command="true", inputs=(), **options):
    return Job(name, f"echo {name} >> build/started; {command}", alone=True, inputs=inputs, **options)


def change(root, name, text="# changed"):
    (root / name).parent.mkdir(parents=True, exist_ok=True)
    (root / name).write_text(text)
    commit_all(root)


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


def test_a_program_that_is_installed_late_repeats_only_the_jobs_that_use_it(root, monkeypatch):
    change(root, "starts_it.py")
    jobs = [job("a", inputs=("starts_it.py",)), job("b", inputs=("test_one.py",))]
    program = root / "build/program"
    monkeypatch.setattr(inputs, "PROVIDED", {str(program): "starts_it.py"})
    assert run(root, jobs) == (True, ["a", "b"])
    program.touch(0o755)
    assert run(root, jobs) == (True, ["a"])


def test_a_job_that_has_not_run_is_no_pass(root):
    assert run(root, [job("a"), job("b")], time_for=1) == (False, ["a"])


def test_a_result_without_named_inputs_depends_on_every_file(root):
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


@pytest.mark.parametrize("part", ["package", "program", "variable", "outside"])
def test_a_result_holds_only_for_its_dependencies(root, monkeypatch, tmp_path_factory, part):
    folder = tmp_path_factory.mktemp("installed")
    metadata, program = folder / "library-1.dist-info/METADATA", folder / "redis-server"
    metadata.parent.mkdir()
    metadata.write_text("Name: library\nVersion: 1\n")
    program.touch(0o755)
    monkeypatch.syspath_prepend(folder)
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    one = job("a", inputs=("test_one.py",))
    assert [run(root, [one])[1] for _ in range(2)] == [["a"], []]
    match part:
        case "package":
            metadata.write_text("Name: library\nVersion: 2\n")
        case "program":
            program.write_text("newer")
        case "variable":
            monkeypatch.setenv(inputs.VARIABLES[0], "0.01")
        case "outside":
            one = replace(one, outside="tomorrow")
    assert run(root, [one], time_for=0) == (False, [])


SIMULATION = """
import os, pathlib, pkgutil, parts
if not os.fork():
    import parts.lazy
    os._exit(0)
os.wait()
pathlib.Path("data.txt").read_text()
list(pkgutil.iter_modules(parts.__path__))
"""


@pytest.mark.parametrize(
    ("changed", "holds"),
    [
        ("simulation.py", False),
        ("parts/lazy.py", False),
        ("parts/new.py", False),
        ("data.txt", False),
        ("parts/unused.py", True),
        ("parts/test_new.py", True),
        ("docs/page.md", True),
    ],
)
def test_a_recorded_job_depends_on_what_its_processes_have_opened(root, changed, holds):
    (root / "parts").mkdir()
    for name in ("parts/__init__.py", "parts/lazy.py", "parts/unused.py", "data.txt"):
        (root / name).touch()
    change(root, "simulation.py", SIMULATION)
    compileall.compile_dir(root, quiet=1)  # so that only the bytecode is opened
    simulation = job("a", f"'{sys.executable}' -m simulation", ("test_one.py",), is_recorded=True)
    assert run(root, [simulation]) == (True, ["a"])
    change(root, changed)
    assert run(root, [simulation], time_for=0) == (holds, [])


def test_a_module_that_is_imported_through_a_link_is_recorded(root):
    change(root, "cli/main.py", "")
    (root / "build/links").mkdir(parents=True)
    (root / "build/links/main.py").symlink_to(root / "cli/main.py")
    linked = job("a", f"cd build/links; '{sys.executable}' -c 'import main'", ("test_one.py",), is_recorded=True)
    assert run(root, [linked]) == (True, ["a"])
    change(root, "cli/main.py")
    assert run(root, [linked], time_for=0) == (False, [])


def test_a_recorded_job_that_records_nothing_fails(root):
    assert run(root, [job("a", inputs=("test_one.py",), is_recorded=True)]) == (False, ["a"])


def test_a_job_reads_only_the_present_results_of_those_that_it_needs(root):
    change(root, "source.txt", "old")
    writer = job("writer", 'cp source.txt "$RESULTS"; ! grep broken source.txt', ("source.txt",))
    reader = job("reader", "cmp source.txt $NEEDED/source.txt", ("test_one.py",), needs=(writer,))
    assert run(root, [reader]) == (False, [])
    assert run(root, [reader, writer]) == (True, ["writer", "reader"])
    change(root, "source.txt", "new")
    assert run(root, [reader]) == (False, [])
    assert run(root, [reader, writer]) == (True, ["writer", "reader"])
    change(root, "source.txt", "broken")
    assert run(root, [reader, writer]) == (False, ["writer"])
    change(root, "source.txt", "old")
    assert run(root, [reader, writer]) == (True, [])


def test_an_input_that_does_not_exist_is_refused(root):
    with pytest.raises(click.ClickException):
        run(root, [job("a", inputs=("renamed",))])


def test_a_pass_does_not_hide_an_earlier_failure_or_its_files(root, capsys):
    repeats_itself = job("b", "echo 1 failed, 2 passed in 0.1s; echo 1 passed in 0.1s")
    jobs = [job("a", "echo history > $SCRATCH/history; cat build/repaired"), repeats_itself, job("c")]
    run(root, jobs)
    (root / "build/repaired").write_text("all is well")
    assert run(root, jobs) == (True, ["a"])
    assert capsys.readouterr().out.endswith("3 of 3 jobs passed\npassed after a failure: a b\n")
    attempts = root / "build/release-check/a"
    assert ["all is well" in (attempts / number / "output.log").read_text() for number in "12"] == [False, True]
    assert list(attempts.rglob("history")) == [attempts / "1/kept/history"]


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
