"""The FastAPI example on a lone node. `tests/drills/test_flag_service.py` deploys it."""

import re

import pytest

import raftkv
from tests.e2e.flag_service import EXAMPLE, call, events_of, send, serving
from tests.waiting import wait_until


@pytest.mark.long
def test_the_service_has_flags_events_a_registry_and_a_scheduled_job(tmp_path, monkeypatch):
    monkeypatch.setenv("FLAGS_CENSUS_CRON", "* * * * * *")
    with serving(tmp_path / "service") as (service, address):
        assert call(address, "/healthz") == {"running": True}
        call(address, "/flags/dark?on=true", "PUT")
        with send(address, "/events") as response:
            events = events_of(response)
            assert next(events) == {"dark": True}
            call(address, "/flags/beta?on=false", "PUT")
            assert {"beta": False} in events
            assert call(address, "/flags") == {"dark": True, "beta": False}

            burst = {f"flag{number}": True for number in range(10 * service.MAX_PENDING_EVENTS)}
            raftkv.ReplicatedDict(service.node, "flags").update(burst)
            assert len([*events]) < len(burst), "a browser that falls behind is disconnected"
            assert not service.browsers

        web = {"address": "a:80", "tags": ["web", "eu"]}
        call(address, "/backends/a?ttl=3600", "PUT", web)
        call(address, "/backends/b?ttl=1", "PUT", {"address": "b:80", "tags": ["web"]})
        assert call(address, "/backends?tag=eu") == {"a": web}
        wait_until("b to expire", lambda: call(address, "/backends?tag=web") == {"a": web})
        wait_until("a census", lambda: {"web": 1, "eu": 1} in [each["tags"] for each in call(address, "/censuses")])


def test_the_guide_quotes_the_example():
    """The guide leaves out docstrings. Two sections go beyond the example; the drill runs the one on other programs."""
    guide = (EXAMPLE.parents[1] / "docs/guides/web-service.md").read_text(encoding="utf-8")
    about_it = re.sub(r"(?s)## Run several workers.*?\n## |### Let other programs connect.*?\n### ", "", guide)
    parts = [part for code in re.findall(r"(?ms)^```py\n(.*?)^```$", about_it) for part in code.split("\n\n")]
    source = re.sub(r'(?m)^ +""".*"""\n', "", EXAMPLE.read_text(encoding="utf-8"))
    assert parts
    assert [part for part in parts if " ".join(part.split()) not in " ".join(source.split())] == []
