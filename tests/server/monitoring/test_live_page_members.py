"""Which members the live page shows as silent, and which shortages it names."""

import copy
from types import SimpleNamespace

import pytest

from raftkv.codec.peer_messages import Health
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.node.health import HealthReports
from raftkv.node.replica.disk_space import DISK_FULL, FOLLOWERS_FULL, QUOTA_REACHED
from raftkv.server.monitoring.members import Members, Shortage, silent_voters
from raftkv.storage.descriptors import SHORTAGE


def members_after(**fields):
    """Return the members and the reports of n1, which has observed a report from n2 at the time 0."""
    runtime = SimpleNamespace(monotonic_ms=lambda: 0, is_connected=lambda node: True)
    reports = HealthReports(SimpleNamespace(node="n1"), None, None, None, runtime)
    reports.record("n2", Health((), 0, 0, None, "host:7002", **fields))
    members = Members(reports, heartbeat_ms=100)
    members.observe(["n1", "n2", "n3"], 0)
    return members, reports


def status_with(role, leader="n3"):
    return ClusterStatus("raftkv", leader, 5, [NodeStatus("n2", role, membership="voter")])


@pytest.mark.parametrize(
    ("role", "term", "age_ms", "leader", "shown"),
    [
        ("leader", 5, 1_600, "n2", "leader"),
        ("leader", 4, 300, "n3", "silent"),
        ("leader", 5, 300, None, "silent"),
        ("leader", 6, 0, None, "leader"),  # the report has overtaken the new leader's first heartbeat
        ("follower", 5, 1_600, "n3", "follower"),
        ("follower", 5, 3_000, "n3", "silent"),
    ],
)
def test_a_member_is_silent_once_its_report_is_overdue_or_its_leadership_is_over(role, term, age_ms, leader, shown):
    members, _ = members_after(role=role, term=term)
    status = members.shown(status_with(role, leader), age_ms)
    assert (status.node("n2").role, silent_voters(status)) == (shown, shown == "silent")


def test_an_unchanged_report_ends_the_silence():
    members, reports = members_after(role="follower")
    reports.record("n2", copy.copy(reports.latest("n2")))
    assert members.shown(status_with("follower"), 3_000).node("n2").role == "follower"


def test_an_unreachable_member_keeps_its_address():
    members, reports = members_after(role="leader")
    reports.forget("n2")
    node = members.shown(status_with("unreachable"), 9_000).node("n2")
    assert (node.role, node.client) == ("unreachable", "host:7002")


@pytest.mark.parametrize(
    ("reason", "room_bytes", "cause"),
    [
        (f"{QUOTA_REACHED} of 5 bytes", 0, "quota"),
        (DISK_FULL, 0, "disk"),
        (DISK_FULL, None, "disk"),
        (FOLLOWERS_FULL, 0, "voters"),
        (SHORTAGE, None, "descriptors"),
        ("the files were deleted", None, "other"),
    ],
)
def test_a_shortage_has_its_own_cause(reason, room_bytes, cause):
    members, _ = members_after(refusing_writes=reason, room_bytes=room_bytes)
    assert members.shortages(status_with("follower")) == [Shortage("n2", cause, reason, room_bytes is None)]
