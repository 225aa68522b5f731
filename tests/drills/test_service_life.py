"""A service on a container platform lives its whole life, as each of the two guides describes it."""

import pytest

from tests.drills.container_platform import platform_environment
from tests.drills.namespaces import LAN, run_isolated
from tests.drills.service_guides import GUIDES

pytestmark = [pytest.mark.long, pytest.mark.exhaustive, pytest.mark.timeout(900)]


@pytest.mark.parametrize("guide", GUIDES)
def test_a_service_keeps_its_data_for_its_whole_life(tmp_path, releases, guide):
    run_isolated(LAN, "tests.drills.service_life", tmp_path, platform_environment(), guide, releases("3.0.0").tree)
