"""Unedited Patroni and a real PostgreSQL follow the guide's procedures, behind a firewall."""

import os
import shutil
from pathlib import Path

import pytest

from tests.drills.namespaces import run_isolated
from tests.drills.patroni_cluster import OPEN_PORTS

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(1200)]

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
    run_isolated(SETUP, "tests.drills.patroni_procedures", tmp_path, environment)
