"""When a node sends its health report to a peer."""

from typing import Any
from unittest.mock import Mock

from msgspec import structs

from raftkv.codec.peer_messages import Health
from raftkv.node.health import RESEND_MS, HealthReports


def test_an_unchanged_report_is_rarely_sent() -> None:
    """Each peer gets every change, an unchanged report periodically, and a report after reconnecting."""
    runtime: Any = Mock()
    reports = HealthReports(Mock(), Mock(), Mock(), Mock(), runtime)

    def sends(node: str, health: Health, now_ms: int) -> bool:
        runtime.monotonic_ms.return_value = now_ms
        return reports.should_send(node, health)

    health = Health((), 1, 7, None, "c:1")
    assert sends("n2", health, 5_000)
    assert not sends("n2", structs.replace(health, wall_ms=2), 5_100)
    assert sends("n3", health, 5_100)
    assert sends("n2", structs.replace(health, applied=8), 5_200)
    assert sends("n2", health, 5_300)
    assert not sends("n2", health, 5_299 + RESEND_MS)
    assert sends("n2", health, 5_300 + RESEND_MS)
    assert not sends("n2", health, 6_400)
    reports.forget("n2")
    assert sends("n2", health, 6_500)
    assert not sends("n2", health, 6_600)
