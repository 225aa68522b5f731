"""`python -m raftkv.objects.syncobj` runs unedited programs."""

import os
import signal
import subprocess
import sys
import venv
import zipapp

import pytest

from raftkv.objects.syncobj.passwords import PASSWORD
from tests.objects.syncobj.conftest import SECONDS, addresses
from tests.waiting import run_program

pytestmark = pytest.mark.long

LAUNCHER = [sys.executable, "-m", "raftkv.objects.syncobj"]
PROGRAM = """
import atexit, signal, sys, time
from pysyncobj import SyncObj, replicated_sync
from pysyncobj.batteries import ReplList
from pysyncobj.config import SyncObjConf
from settings import ADDRESS

class Note:
    pass

class Notes(SyncObj):
    @replicated_sync
    def name(self, note):
        return type(note).__name__

assert __builtins__.len and (__spec__ or sys.argv[0] == "app/notes.py")
items = ReplList()
notes = Notes(ADDRESS, [], SyncObjConf(), consumers=[items])
items.append("last")
atexit.register(lambda: print(notes.name(Note())))
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
print(__name__, notes.getStatus()["revision"], items.pop(sync=True), *sys.argv[1:], flush=True)
time.sleep(30)
"""
PARENT = """
import multiprocessing, sys
from pysyncobj import SyncObj

def report():
    print(SyncObj.__module__)

if __name__ == "__main__":
    context = multiprocessing.get_context(sys.argv[1])
    if sys.argv[2:]:
        context.set_forkserver_preload(sys.argv[2:])
    context.Process(target=report).start()
"""
RUN = "import subprocess, sys; sys.exit(subprocess.call([sys.executable, *sys.argv[1:]]))"
RUN_WITH_COPY = RUN.replace("subprocess, ", "os, subprocess, ").replace("]))", "], env=dict(os.environ)))")
WHICH = "from pysyncobj import SyncObj; print(SyncObj.__module__)"


def launch(*arguments, flags=(), cwd=None):
    return run_program([sys.executable, *flags, *LAUNCHER[1:], *arguments], check=False, cwd=cwd)


def save(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_text(text)


@pytest.mark.parametrize(("folder", "program"), [(".", ["app/notes.py"]), ("app", ["-m", "notes"])])
def test_a_program_gets_raftkv_its_arguments_and_signals_and_sets_the_exit_code(tmp_path, folder, program):
    (tmp_path / "app").mkdir()
    (tmp_path / "app/notes.py").write_text(PROGRAM)
    (tmp_path / "app/settings.py").write_text(f"ADDRESS = {addresses(1)[0]!r}")
    command = [*LAUNCHER, *program, "--", "-m", "--help"]
    with subprocess.Popen(command, cwd=tmp_path / folder, stdout=subprocess.PIPE, text=True) as process:
        first = process.stdout.readline()
        process.send_signal(signal.SIGTERM)
        assert first + process.stdout.read() == "__main__ raftkv last -- -m --help\nNote\n"
    assert process.returncode == 7


@pytest.mark.parametrize(
    ("flags", "preloaded"), [([], []), (["-I"], []), ([], ["__main__", "json"])], ids=["usual", "isolated", "preload"]
)
def test_a_child_of_the_fork_server_gets_raftkv_too(tmp_path, flags, preloaded):
    """That is multiprocessing's default on Linux from Python 3.14."""
    (tmp_path / "parent.py").write_text(PARENT)
    done = launch(tmp_path / "parent.py", "forkserver", *preloaded, flags=flags)
    assert (done.stdout.partition(".")[0], done.stderr) == ("raftkv", "")


def test_an_installed_command_is_found_without_the_path(monkeypatch):
    monkeypatch.setenv("PATH", "")
    assert launch("patroni_raft_controller", "--version").stdout.startswith("patroni_raft_controller ")


@pytest.mark.sample(2)
@pytest.mark.parametrize("arguments", [[], ["no-such"], ["-m", "no_such"], ["-m", "no.such"], [sys.executable]])
def test_anything_but_a_python_program_is_a_usage_error(arguments):
    assert launch(*arguments).returncode == 2


@pytest.mark.parametrize("kind", ["directory", "zipapp"])
def test_a_directory_or_a_zipapp_is_refused_as_such(tmp_path, kind):
    save(tmp_path, {"directory/__main__.py": ""})
    zipapp.create_archive(tmp_path / "directory", tmp_path / "zipapp", interpreter=sys.executable)
    done = launch(tmp_path / kind)
    assert done.returncode == 2
    assert f"is a {kind}, which" in done.stderr


def test_a_launched_admin_client_has_the_password_of_the_environment(make, monkeypatch):
    monkeypatch.setenv(PASSWORD, "from outside")
    node = make()
    node.add(sync=True, timeout=SECONDS)
    assert "revision: raftkv" in launch("syncobj_admin", "-conn", str(node.selfNode), "-status").stdout


# New interpreters.


@pytest.mark.parametrize(
    ("options", "engine"), [([], "raftkv"), (["--no-children"], "pysyncobj")], ids=["default", "no-children"]
)
@pytest.mark.parametrize(
    "program",
    [["parent.py", "spawn"], ["-m", "run", "run.py", "-c", WHICH], ["copies.py", "copies.py", "-c", WHICH]],
    ids=["spawn", "run", "copied-environment"],
)
def test_a_new_interpreter_gets_raftkv_by_default_and_prints_no_warning(tmp_path, options, engine, program):
    """A warning would mix with the output of a child such as `syncobj_admin`, which its parent may parse."""
    save(tmp_path, {"parent.py": PARENT, "run.py": RUN, "copies.py": RUN_WITH_COPY})
    done = launch(*options, *program, cwd=tmp_path)
    assert (done.stdout.partition(".")[0], done.stderr) == (engine, "")


@pytest.mark.parametrize("start", ["os.system('env')", "subprocess.run('env', env=dict(os.environ))"])
def test_other_children_get_only_one_more_variable(tmp_path, monkeypatch, start):
    """A shell script may rely on `${PYTHONPATH:-lib}`."""
    monkeypatch.delenv("PYTHONPATH", raising=False)
    save(tmp_path, {"show.py": f"import os, subprocess; {start}"})
    usual = run_program([sys.executable, "show.py"], cwd=tmp_path).stdout
    changed = set(launch("show.py", cwd=tmp_path).stdout.splitlines()) ^ set(usual.splitlines())
    assert changed == {"_RAFTKV_CHILDREN=1"}


@pytest.mark.sample(2)
@pytest.mark.parametrize(
    "first",
    [
        "import raftkv.objects.syncobj",
        "from pysyncobj.batteries import ReplSet; assert ReplSet.__module__.startswith('raftkv')",
        "import importlib.util; assert importlib.util.find_spec('pysyncobj').loader.is_package('pysyncobj')",
    ],
    ids=["replacement", "batteries", "search"],
)
def test_a_child_gets_raftkv_whatever_it_imports_first(tmp_path, first):
    save(tmp_path, {"run.py": RUN})
    script = f"{first}; {WHICH}"
    assert launch("--children", "run.py", "-c", script, cwd=tmp_path).stdout.startswith("raftkv.")


@pytest.mark.parametrize("setter", ["environ.setdefault", "putenv"])
def test_a_child_gets_the_pythonpath_that_the_program_has_set(tmp_path, monkeypatch, setter):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    save(tmp_path, {"run.py": f"import os; os.{setter}('PYTHONPATH', 'lib'); {RUN}", "lib/which.py": WHICH})
    assert launch("run.py", "-m", "which", cwd=tmp_path).stdout.startswith("raftkv.")


def test_a_child_with_its_own_prefix_gets_raftkv(tmp_path):
    save(tmp_path, {"run.py": RUN, "which.py": WHICH})
    done = launch("run.py", *LAUNCHER[1:], "which.py", cwd=tmp_path)
    assert (done.stdout.partition(".")[0], done.stderr) == ("raftkv", "")


def test_an_unrelated_child_has_its_usual_path_and_sitecustomize_and_nothing_of_raftkv(tmp_path, monkeypatch):
    save(tmp_path, {"run.py": RUN, "site/sitecustomize.py": "print('customized')"})
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"))
    report = "import sys; print(sys.path, sys.modules['sitecustomize'], 'raftkv' in sys.modules)"
    usual = run_program([sys.executable, "-c", report]).stdout
    done = launch("run.py", "-c", report, cwd=tmp_path)
    assert (done.stdout, done.stderr) == ("customized\n" + usual, "")


def test_a_child_in_another_environment_keeps_the_original(tmp_path):
    venv.create(tmp_path / "other", symlinks=True)
    save(tmp_path, {"other/pysyncobj.py": "class SyncObj: pass", "other/which.py": WHICH})
    save(tmp_path, {"run.py": RUN.replace("sys.executable", "'other/bin/python'")})
    done = launch("run.py", "other/which.py", cwd=tmp_path)
    assert (done.stdout, done.stderr) == ("pysyncobj\n", "")


def test_an_isolated_child_gets_raftkv(tmp_path):
    save(tmp_path, {"run.py": RUN})
    assert launch("run.py", "-I", "-c", WHICH, flags=["-I"], cwd=tmp_path).stdout.startswith("raftkv.")


def test_an_installation_outside_site_packages_warns_of_its_children(tmp_path, monkeypatch):
    venv.create(tmp_path / "other", symlinks=True)
    monkeypatch.setenv("PYTHONPATH", os.pathsep.join(sys.path))
    done = run_program([tmp_path / "other/bin/python", *LAUNCHER[1:], "-m", "this"])
    assert "--no-children" in done.stderr


# Files that hide standard modules.


@pytest.mark.parametrize(
    ("name", "text", "folder"),
    [
        ("secrets", "VALUE = 1", "."),  # the program gets the standard module
        ("secrets", "VALUE = 1", "app"),  # the node cannot start
        ("dataclasses", "VALUE = 1", "app"),  # raftkv cannot be imported
        ("uuid", "VALUE = {}['missing']", "app"),  # the file cannot be imported yet
    ],
    ids=["program", "node", "import", "file"],
)
def test_a_file_that_hides_a_needed_module_is_named_instead_of_a_traceback(tmp_path, name, text, folder):
    program = f"from {name} import VALUE\nimport pysyncobj\npysyncobj.SyncObj({addresses(1)[0]!r}, [])"
    save(tmp_path, {f"app/{name}.py": text, "app/server.py": program})
    done = launch(tmp_path / "app/server.py", cwd=tmp_path / folder)
    assert done.returncode == 1
    assert f"error: {tmp_path}/app/{name}.py hides the standard module {name}" in done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("folder", [".", "app"])
def test_a_harmless_file_of_that_kind_gets_only_a_warning(tmp_path, folder):
    program = "import sys, this; assert sys.excepthook is sys.__excepthook__; print('ran'); this.missing"
    save(tmp_path, {"app/secrets.py": "", "app/this.py": "", "app/server.py": program})
    done = launch(tmp_path / "app/server.py", cwd=tmp_path / folder)
    assert done.stdout == "ran\n"
    warning, traceback = done.stderr.split("\n", 1)
    assert f"warning: {tmp_path}/app/secrets.py hides" in warning
    assert traceback.startswith("Traceback"), "the program's own mistake is shown as usual"
