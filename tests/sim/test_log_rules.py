"""The simulator's rules about log events. Logging never raises, so a broken rule must arrive another way."""

from types import SimpleNamespace

import pytest

from raftkv.sim.cluster import capture_logs
from raftkv.sim.env.clock import Schedule
from raftkv.sim.trace import Violation
from raftkv.support.events import event_logger

TRACE = SimpleNamespace(count=lambda *what: None)


def test_a_forbidden_event_fails_the_next_step():
    world = SimpleNamespace(schedule=Schedule(), running="n1")
    with capture_logs(TRACE, world):
        event_logger().error("command_failed")
        with pytest.raises(Violation, match="n1 logs command_failed"):
            world.schedule.step()


def test_a_forbidden_event_after_the_last_step_fails_the_run():
    world = SimpleNamespace(schedule=Schedule(), running="n1")
    with pytest.raises(Violation, match="n1 logs command_failed"), capture_logs(TRACE, world):
        event_logger().error("command_failed")
