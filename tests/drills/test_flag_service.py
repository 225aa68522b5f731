"""The FastAPI example is deployed three times under load, as a container platform does it."""

import pytest

from tests.drills.container_platform import platform_environment
from tests.drills.namespaces import LAN, run_isolated

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(600)]


def test_three_deployments_under_new_names_lose_nothing(tmp_path):
    run_isolated(LAN, "tests.drills.service_procedures", tmp_path, platform_environment())
