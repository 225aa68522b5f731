"""The FastAPI example is deployed three times under load, as a container platform does it."""

import os
import shutil

import pytest

from tests.drills.namespaces import LAN, run_isolated

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(600)]


def test_three_deployments_under_new_names_lose_nothing(tmp_path):
    environment = os.environ | {"PATH": os.pathsep.join([os.environ["PATH"], "/usr/sbin"])}
    if not all(shutil.which(name, path=environment["PATH"]) for name in ("hostname", "ip", "mount", "unshare")):
        pytest.skip("needs hostname, iproute2 and util-linux")
    run_isolated(LAN, "tests.drills.service_procedures", tmp_path, environment)
