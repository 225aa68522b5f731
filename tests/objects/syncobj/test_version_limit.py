"""A PySyncObj program's limit on the machine version reaches its node."""

import pytest

from raftkv.errors import InvalidSettings
from raftkv.kv.versions import OLDEST_LIVE_VERSION


def test_the_oldest_live_version_is_accepted(make):
    make(maxMachineVersion=OLDEST_LIVE_VERSION).add(sync=True)


def test_a_lower_limit_is_refused(make):
    with pytest.raises(InvalidSettings, match="set it to that, or remove it"):
        make(maxMachineVersion=OLDEST_LIVE_VERSION - 1)
