"""The web program of the guide "Running without a disk"."""

import os
import subprocess
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

from raftkv.net.loopback import HOST, Ports
from tests.waiting import DEADLINE_SECONDS, wait_until

GUIDE = Path(__file__).parents[3] / "docs/guides/without-a-disk.md"


def visit(port):
    with suppress(ConnectionError), closing(HTTPConnection(HOST, port, timeout=DEADLINE_SECONDS)) as connection:
        connection.request("GET", "/")
        return connection.getresponse().read()
    return None


@pytest.mark.long
def test_the_count_continues_and_the_replaced_program_exits(tmp_path):
    program = GUIDE.read_text().partition("```py\n")[2].partition("```")[0].replace("= 300", "= 0")
    ports, processes = Ports.free(2), []
    (tmp_path / "backups").mkdir()
    with ExitStack() as stack:
        for number, (port, peer) in enumerate(zip(ports.client, ports.peer, strict=True), 1):
            code = program.replace('"data",', f'"data{number}", peer="{HOST}:{peer}",')
            variables = os.environ | {"BACKUP_TO": "backups", "HOST": HOST, "PORT": str(port)}
            process = subprocess.Popen(
                [sys.executable, "-c", code], cwd=tmp_path, env=variables, stderr=subprocess.PIPE
            )
            processes.append(stack.enter_context(process))
            stack.callback(process.kill)
            assert wait_until("the program", lambda port=port: visit(port)) == b"%d\n" % number
        old, new = processes
        assert b"taken over" in old.communicate(timeout=DEADLINE_SECONDS)[1].splitlines()[-1]
        new.terminate()
        assert (old.returncode, new.wait(DEADLINE_SECONDS)) == (1, 0)
