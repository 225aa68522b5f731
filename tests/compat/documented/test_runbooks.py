"""A script that installs and grows a cluster by the last release's runbooks works, after its upgrade steps."""

import os
import re
import subprocess
import sys
import textwrap
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.compat.documented import tree
from tests.compat.documented.catalogue import RUNBOOKS
from tests.compat.nodes import DEADLINE_S, HOST, wait_until
from tests.compat.release import HistoryMissing
from tests.ports import free_base


def blocks_of(page, heading):
    try:
        text = tree.upgraded_files()[page]
    except HistoryMissing as error:
        pytest.skip(str(error))
    section = text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"(?ms)^ *```sh\n(.*?)^ *```$", section)]


class Site:
    """The operator's machine, on which the nodes run too, straight from their directories in prod/."""

    def __init__(self, root, stack):
        self._root, self._stack, self._base = root, stack, free_base()
        self._started, self._exports = set(), []
        (root / "backups").mkdir()

    def follow(self, block):
        if block.startswith("systemctl start"):
            for config in set(self._root.glob("prod/*/raftkv.toml")) - self._started:
                self._start(config)
        elif "raftkv health" in block:
            wait_until("a healthy cluster", lambda: self.run(block).returncode == 0)
        elif not block.startswith(("pip ", "scp ")):
            done = self.run(block)
            assert done.returncode == 0, block + done.stdout + done.stderr

    def run(self, block):
        script = re.sub(r"10\.0\.0\.(\d)(?::(\d+))?", self._local_address, block)
        script = script.replace("/var/lib/raftkv", "data").replace("s3://backups/raftkv", str(self._root / "backups"))
        environment = os.environ | {"PATH": os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])}
        self._exports += re.findall(r"(?m)^export .*\n", script)
        command = ["sh", "-ec", "".join([*self._exports, script])]
        return subprocess.run(
            command, cwd=self._root, env=environment, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )

    def _local_address(self, found):
        machine, port = int(found[1]), int(found[2] or 7001)
        return f"{HOST}:{self._base + machine + port - 7001}"

    def _start(self, config):
        process = self._stack.enter_context(
            subprocess.Popen([sys.executable, "-m", "raftkv", "node", "--config", config])
        )
        self._stack.callback(process.kill)
        self._started.add(config)


@pytest.mark.long
def test_a_cluster_is_deployed_and_gets_a_fourth_node(tmp_path):
    with ExitStack() as stack:
        site = Site(tmp_path, stack)
        for page, headings in RUNBOOKS.items():
            for heading in headings:
                for block in blocks_of(page, heading):
                    site.follow(block)
        wait_until("four voters", lambda: site.run("raftkv member list").stdout.count(" voter ") == 4)
        site.follow("raftkv config check --config prod/n1/raftkv.toml")
