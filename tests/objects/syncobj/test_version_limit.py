"""A PySyncObj program can hold the machine version back."""

import pytest

from raftkv.kv.versions import MACHINE_VERSION
from raftkv.objects.syncobj import member


@pytest.mark.parametrize(("conf", "limit"), [({}, MACHINE_VERSION), ({"maxMachineVersion": 9}, 9)])
def test_the_version_limit_reaches_the_node(make, monkeypatch, conf, limit):
    """Without the argument the node allows the newest version."""
    limits = []
    create = member.Member._node

    def record(self, *arguments):
        node = create(self, *arguments)
        limits.append(node._settings.tuning.max_machine_version)
        return node

    monkeypatch.setattr(member.Member, "_node", record)
    make(**conf).add(sync=True)
    assert limits == [limit]
