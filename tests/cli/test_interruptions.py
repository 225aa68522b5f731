"""After a command's first change, no failure ends it with an exit code or a message that denies the change."""

import asyncio
import errno
import signal
import subprocess
import sys

import click
import pytest
from click.testing import CliRunner

from raftkv.admin.effects import changing, note_change, recording
from raftkv.errors import InvalidSettings, Unavailable, Uncertain
from raftkv_cli.main import main
from raftkv_cli.output import write_result
from tests.cli.fake_cluster import transferring
from tests.cli.fake_node import FakeNode


def run_as_command(work):
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(main.commands, "bootstrap", click.command("bootstrap")(work))
        return CliRunner().invoke(main, ["bootstrap"])


def fail(error):
    raise error


ENDINGS = {
    "Ctrl-C": (lambda: fail(KeyboardInterrupt), 1),
    "SIGTERM": (lambda: signal.raise_signal(signal.SIGTERM), 1),
    "declined question": (lambda: fail(click.Abort), 1),
    "refusal": (lambda: fail(Unavailable("no leader")), 1),
    "bad setting": (lambda: fail(InvalidSettings("no such file")), 2),
    "local error": (lambda: fail(OSError(errno.EIO, "broken")), 1),
}


@pytest.mark.parametrize("ending", ENDINGS)
def test_the_exit_code_depends_on_whether_a_change_came_first(ending):
    end, code = ENDINGS[ending]
    before, after = run_as_command(end), run_as_command(lambda: (note_change(), end()))
    assert (before.exit_code, after.exit_code) == (code, 3)
    assert "may have taken effect" in after.stderr


def test_an_interruption_after_the_reply_does_not_deny_a_write():
    assert run_as_command(lambda: (write_result(b"OK\n"), fail(KeyboardInterrupt))).exit_code == 3


@pytest.mark.parametrize(("error", "changes"), [(Unavailable, 1), (Uncertain, 2), (KeyboardInterrupt, 2)])
def test_a_definite_error_takes_back_only_its_own_block(error, changes):
    with recording() as effects:
        note_change()
        with pytest.raises(error), changing():
            (note_change(), fail(error))
    assert effects.changes == changes


def test_a_refusal_does_not_take_back_a_concurrent_change():
    async def change(error):
        with changing():
            await asyncio.sleep(0)
            if error:
                raise error

    async def both():
        await asyncio.gather(change(Unavailable), change(None), return_exceptions=True)

    with recording() as effects:
        asyncio.run(both())
    assert effects.changes == 1


@pytest.mark.parametrize(("reply", "code"), [(None, 3), (b"-UNCERTAIN no progress\r\n", 3), (b"-ERR refused\r\n", 1)])
def test_a_change_without_a_known_outcome_goes_to_no_other_node(reply, code):
    usual = transferring()
    with FakeNode(lambda request: reply if request[0] == b"RAFTKV.TRANSFER" else usual(request)) as node:
        result = CliRunner().invoke(main, ["leader", "transfer", "--server", f"{node.address},{node.address}"])
    assert (result.exit_code, node.requests.count([b"RAFTKV.TRANSFER"])) == (code, 1)


@pytest.mark.long
def test_a_reader_that_has_gone_does_not_hide_a_change():
    with FakeNode(transferring()) as node:
        words = [sys.executable, "-m", "raftkv_cli", "leader", "transfer", "--server", node.address]
        with subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as command:
            command.stdout.close()
    assert command.returncode == 3
