"""The fixed limits of overload control are checked against each other."""

import pytest

from raftkv.errors import InvalidSettings
from raftkv.node.router.interfaces import RouterSettings
from raftkv.node.router.overload import limits


@pytest.mark.parametrize(("name", "value"), [("EXPRESS_PARTS", 4), ("MIN_SHARE", 8), ("SHORT_BYTES", 4 << 20)])
def test_contradictory_limits_are_refused(monkeypatch, name, value):
    monkeypatch.setattr(limits, name, value)
    with pytest.raises(InvalidSettings):
        limits.check_relations()


def test_the_default_express_lane_fills_two_admission_windows():
    defaults = RouterSettings()
    assert defaults.max_bytes // limits.EXPRESS_PARTS >= 2 * defaults.admission_window


def test_every_write_that_can_be_paused_passes_admission_control_by_default():
    """Only there is it dropped if its resend has overtaken it."""
    assert RouterSettings().large_write_cost < limits.SHORT_BYTES
