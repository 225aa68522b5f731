"""The root command: its subcommands, its entry points, what it imports, and shell completion."""

import os
import subprocess
import sys
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import raftkv
from raftkv_cli.main import COMMANDS, main


def test_every_command_is_there_under_its_name() -> None:
    """What the help lists can be loaded, and is called so; anything else is no command."""
    assert isinstance(main, click.Group)
    assert {name: command.name for name, command in main.commands.items()} == {name: name for name in COMMANDS}
    assert CliRunner().invoke(main, ["nothing"]).exit_code == 2


def test_the_help_lists_the_exit_codes() -> None:
    """`raftkv --help` says what 0, 1, 2, 3 and 4 mean."""
    lines = CliRunner().invoke(main, ["--help"]).stdout.splitlines()
    assert [line.split()[0] for line in lines if line.strip()[:1].isdigit()] == ["0", "1", "2", "3", "4"]


@pytest.mark.long
@pytest.mark.parametrize("module", ["raftkv", "raftkv_cli"])
def test_the_module_is_the_command(module: str) -> None:
    """`python -m raftkv --version` prints the version of the package, as `python -m raftkv_cli` does."""
    command = [sys.executable, "-m", module, "--version"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout.strip()) == (0, f"raftkv, version {raftkv.__version__}")


@pytest.mark.long
@pytest.mark.parametrize("command", ["get", "status", "health", "member"])
def test_a_short_command_loads_only_the_client(command: str) -> None:
    """Imports take nearly all of its time."""
    heavy = ["raftkv.kv", "raftkv.server.config.settings", "raftkv.sim", "rich", "rocksdict", "structlog", "uvloop"]
    heavy += ["asyncio", "hashlib", "json", "logging", "shutil", "ssl", "tomllib"]
    code = (
        f"import sys, raftkv_cli.main as m; m.main.commands[{command!r}]\n"
        f"print(*(n for n in {heavy!r} if n in sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.strip() == ""


@pytest.mark.long
def test_starting_a_node_loads_no_simulator_and_no_client() -> None:
    """A node that is restarted is back soon: it loads what it runs, not all other commands to know their variables, nor what its log
    would load if it could."""
    code = (
        "import sys, types; server = types.ModuleType('raftkv.server.process.main'); sys.modules[server.__name__] = server\n"
        "def run(settings):\n"
        "    import structlog\n"
        "    print(*(n for n in ('raftkv.client', 'raftkv.sim', 'rich') if sys.modules.get(n)))\n"
        "server.run = run\n"
        "import raftkv_cli.__main__ as program\n"
        "sys.argv = 'raftkv node --name n1 --data-dir data --client 127.0.0.1:1 --peer 127.0.0.1:2'.split()\n"
        "program.main()"
    )
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTKV_")}
    done = subprocess.run(
        [sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False, env=environment
    )
    assert (done.stdout, done.stderr) == ("\n", "")


@pytest.mark.parametrize("shell", ["bash", "zsh", "fish"])
def test_a_script_for_completion_calls_the_program(shell: str) -> None:
    """`raftkv completion SHELL` prints a script that asks this program, and the program answers it."""
    script = CliRunner().invoke(main, ["completion", shell])
    assert script.exit_code == 0
    assert f"_RAFTKV_COMPLETE={shell}_complete" in script.stdout
    asked = {
        "_RAFTKV_COMPLETE": f"{shell}_complete",
        "COMP_WORDS": "raftkv sh",
        "COMP_CWORD": "1" if shell != "fish" else "sh",
    }
    answer = CliRunner().invoke(main, [], env=asked, prog_name="raftkv")
    assert "shell" in answer.stdout


def test_an_os_error_is_reported_in_one_line(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What the system says of a file is an answer, and no bug that needs a traceback."""
    monkeypatch.setattr("raftkv_cli.commands.cluster.Ports.taken", lambda ports: [])
    (tmp_path / "file").touch()
    result = CliRunner().invoke(main, ["cluster", "start", "--data-dir", str(tmp_path / "file" / "below")])
    assert (result.exit_code, isinstance(result.exception, SystemExit)) == (1, True)
    assert "Not a directory" in result.output


@pytest.mark.long
def test_the_help_imports_no_command() -> None:
    """Every command has its summary in the table of commands."""
    code = (
        "import sys, raftkv_cli.main as m; m.main(['--help'], standalone_mode=False)\n"
        "print([place[0] for place in m.COMMANDS.values() if place[0] in sys.modules])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=True)
    assert done.stdout.splitlines()[-1] == "[]"
    assert [name for name, place in COMMANDS.items() if len(place) != 3] == []


def test_an_error_shows_control_characters_as_text() -> None:
    """Errors quote what the user gave, which may come from a file or another program."""
    assert "\\x1b]0;title" in CliRunner().invoke(main, ["status", "\x1b]0;title"]).stderr
