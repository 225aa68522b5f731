"""Unedited Patroni and a real PostgreSQL follow the guide's procedures, behind a firewall."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.drills.patroni_cluster import OPEN_PORTS
from tests.drills.process import Process

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(1200)]

ISOLATED = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
"""The end of the PID namespace also ends PostgreSQL, which outlives Patroni."""
SETUP = f"""
ip link set lo up
nft 'add table inet drill
     add chain inet drill input {{ type filter hook input priority 0; }}
     add rule inet drill input tcp flags & (syn | ack) == syn tcp dport != {{ {", ".join(map(str, OPEN_PORTS))} }} drop'
unshare --map-user=65534 --map-group=65534 "$@"  # PostgreSQL refuses to run as root
exit  # until then, this shell reaps the orphans
"""


def test_patroni_keeps_its_state_through_the_guides_procedures(tmp_path):
    folders = [os.environ["PATH"], "/usr/sbin", *map(str, Path("/usr/lib/postgresql").glob("*/bin"))]
    environment = os.environ | {"PATH": os.pathsep.join(folders)}
    if not all(shutil.which(name, path=environment["PATH"]) for name in ("initdb", "nft", "ip", "unshare")):
        pytest.skip("needs PostgreSQL, nftables and iproute2")
    isolated = [*ISOLATED, "sh", "-ec", SETUP, "sh"]
    if subprocess.run([*isolated, "true"], env=environment, check=False).returncode:
        pytest.skip("needs permission to create namespaces")
    command = [*isolated, sys.executable, "-m", "tests.drills.patroni_procedures", tmp_path]
    with Process(command, tmp_path / "drill.log", env=environment, cwd=Path(__file__).parents[2]) as drill:
        assert drill.wait() == 0, drill.output()
