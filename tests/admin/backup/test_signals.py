"""A closed terminal leaves no copy of the state behind."""

import signal
import subprocess

import pytest

from tests.admin.backup.commands import program, shell_environment
from tests.waiting import DEADLINE_SECONDS, wait_until


@pytest.mark.long
@pytest.mark.usefixtures("own_logging")
@pytest.mark.parametrize(("inherited", "exit_code"), [(signal.SIG_DFL, 1), (signal.SIG_IGN, 0)], ids=["plain", "nohup"])
def test_sighup_cleans_up_unless_it_is_ignored(backups, tmp_path, inherited, exit_code):
    with program(backups) as node:
        node.client.set("card", "secret")
    (temporary := tmp_path / "tmp").mkdir()
    output, variables = tmp_path / "output", shell_environment() | {"TMPDIR": str(temporary)}
    previous = signal.signal(signal.SIGHUP, inherited)
    try:
        with output.open("w") as file:
            words = ["raftkv", "backup", "rollback", backups]
            command = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=file, stderr=file, env=variables)
    finally:
        signal.signal(signal.SIGHUP, previous)
    with command:
        wait_until("the question", lambda: "Roll back?" in output.read_text())
        assert any(temporary.iterdir())
        command.send_signal(signal.SIGHUP)
        command.communicate(b"y\n", DEADLINE_SECONDS)
    assert (command.returncode, [*temporary.iterdir()]) == (exit_code, [])
