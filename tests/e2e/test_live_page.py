"""The live page in a real browser. The screenshots stay in the directory that RAFTKV_SCREENSHOTS names."""

import json
import os
import signal
import ssl
import urllib.request
from pathlib import Path

import pytest
import redis

from tests.e2e.browser import find_chromium, open_tab
from tests.e2e.client_load import hold_and_enqueue
from tests.tls.certificates import settings_for, write_certificates

HOSTILE = '<img src=x onerror="document.title=1"></td><script>alert(1)</script>'


@pytest.fixture
def tab(tmp_path):
    find_chromium()
    with open_tab(tmp_path / "profile") as tab:
        yield tab


@pytest.mark.long
def test_the_page_follows_a_leader_kill(tab, cluster, tmp_path):
    """It shows the new leader, the lost node and users' names as text, and asks no other host for anything."""
    pictures = Path(os.environ.get("RAFTKV_SCREENSHOTS", tmp_path))
    old, viewer = cluster.wait_for_leader(), cluster.followers()[0]
    origin = f"http://{cluster.nodes.spec(viewer).admin}/"
    tab.call("Page.navigate", url=origin)
    for name in (HOSTILE.encode(), b"\x1b[2J\xff"):
        cluster.wait("the first write", lambda: cluster.status(viewer).machine_version)
        hold_and_enqueue(cluster.redis(viewer), name)
    names = [r"\x1b[2J\xff", HOSTILE]
    cluster.wait("the names", lambda: tab.texts("#locks td.name") == tab.texts("#queues td.name") == names)
    assert tab.texts("main img, main script") == []
    cluster.wait("a healthy cluster", lambda: tab.texts("#health") == ["Healthy"])
    assert tab.texts("#tiles .value")[:2] == [old, "3 of 3"]
    cluster.wait("the keys", lambda: tab.texts("#tiles .value")[-1] == str(cluster.redis(old).dbsize()))
    assert tab.texts("#tiles .note")[-1].endswith("no quota")

    cluster.kill(old)
    new = cluster.wait_for_leader(but_not=old)
    cluster.wait("the new leader", lambda: tab.texts("#tiles .value")[:2] == [new, "2 of 3"])
    roles = dict(zip(tab.texts("#members td:first-child"), tab.texts("#members .badge"), strict=True))
    assert (roles[old], roles[new], tab.texts("#health")) == ("unreachable", "leader", ["Degraded"])
    assert tab.texts("#elections td:nth-child(2)")[:2] == [new, old]
    cluster.wait("the writes in both charts", lambda: tab.texts("#throughput .line.c1") and tab.texts("#latency .line"))
    for scheme in ("light", "dark"):
        tab.screenshot(pictures / f"failover-{scheme}.png", scheme)
    assert tab.reported("Runtime.exceptionThrown") == tab.reported("Log.entryAdded") == []

    cluster.kill(viewer)
    cluster.wait("the page to notice", lambda: tab.texts("#health") == ["No answer"] and tab.texts("main.stale"))
    requests = [event["request"] for event in tab.reported("Network.requestWillBeSent")]
    assert {(request["method"], request["url"][: len(origin)]) for request in requests} == {("GET", origin)}


@pytest.mark.long
def test_the_page_follows_a_hung_leader_and_a_lost_majority_over_https(tab, make_cluster, tmp_path):
    files = settings_for(write_certificates(tmp_path / "tls"))
    options = [f"--{name.replace('_', '-')}={path}" for name, path in files.items()]
    cluster = make_cluster(3, (*options, "--tls-optional", "--request-timeout-ms=1500"))
    old, viewer = cluster.wait_for_leader(), cluster.followers()[0]
    admin = cluster.nodes.spec(viewer).admin
    context = ssl.create_default_context(cafile=files["tls_ca"])

    def overview():
        with urllib.request.urlopen(f"https://{admin}/overview", timeout=20, context=context) as answer:
            return json.load(answer)

    def roles():
        return dict(zip(tab.texts("#members td:first-child"), tab.texts("#members .badge"), strict=True))

    assert overview().keys() == json.loads(Path(__file__).with_name("live_page_overview.json").read_bytes()).keys()
    tab.call("Security.setIgnoreCertificateErrors", ignore=True)  # the browser does not know the test's CA
    tab.call("Page.navigate", url=f"https://{admin}/")
    cluster.wait("a healthy cluster", lambda: tab.texts("#health") == ["Healthy"])
    assert tab.texts("#notices p") == []

    cluster.process(old).signal(signal.SIGSTOP)
    cluster.wait("another leader", lambda: tab.texts("#tiles .value")[0] not in (old, "none"))
    assert [name for name, role in roles().items() if role == "leader"] == tab.texts("#tiles .value")[:1]
    assert roles()[old] in ("silent", "unreachable")
    assert (tab.texts("#health"), tab.texts("#tiles .value")[1]) == (["Degraded"], "2 of 3")
    tab.screenshot(Path(os.environ.get("RAFTKV_SCREENSHOTS", tmp_path)) / "hung-leader.png")

    lost = [name for name in cluster.names if name != viewer]
    cluster.kill(*lost)
    cluster.wait("the banner", lambda: all(f"{name} at " in tab.texts("#notices")[0] for name in lost))
    assert tab.texts("#notices b") == ["Writes cannot succeed at this node."]
    assert tab.texts("#members td:nth-child(4)") == [cluster.address(name) for name in cluster.names]
    lost_at_ms = overview()["samples"][-1]["at_ms"]
    with pytest.raises(redis.RedisError):
        cluster.redis(viewer).set("key", "value")
    cluster.wait("the error in the chart", lambda: tab.texts("#throughput .line.bad"))
    assert {sample["writes_per_s"] for sample in overview()["samples"] if sample["at_ms"] > lost_at_ms} == {0}
    tab.screenshot(Path(os.environ.get("RAFTKV_SCREENSHOTS", tmp_path)) / "no-majority.png")
    assert tab.reported("Runtime.exceptionThrown") == []


@pytest.mark.exhaustive
def test_the_page_asks_for_a_login_once_there_are_users(tab, make_cluster):
    """It shows totals to anyone, reports a wrong password, and shows the names after the right one."""
    cluster = make_cluster(1)
    client = cluster.redis(cluster.wait_for_leader())
    cluster.wait("the first write", lambda: cluster.status().machine_version)
    hold_and_enqueue(client, "payroll")
    client.execute_command("ACL", "SETUSER", "default", ">sécret")
    tab.call("Page.navigate", url=f"http://{cluster.nodes.spec('n1').admin}/")
    cluster.wait("the totals", lambda: tab.texts("#queues td.name") == ["All queues"])
    assert "payroll" not in tab.texts("body")[0]

    def log_in(password):
        cluster.wait("the form", lambda: tab.texts("#login:not([hidden])"))
        tab.evaluate(f"password.value = {password!r}; login.requestSubmit()")

    log_in("wrong")
    cluster.wait("the refusal", lambda: tab.texts("#login-error") != [""])
    log_in("sécret")
    cluster.wait("the names", lambda: tab.texts("td.name") == ["payroll", "payroll"])


@pytest.mark.exhaustive
def test_the_page_shows_the_writes_that_are_not_backed_up(tab, make_cluster, tmp_path):
    backups = tmp_path / "backups"
    cluster = make_cluster(1, ("--backup-to", str(backups), "--backup-log-ms", "100"))
    tab.call("Page.navigate", url=f"http://{cluster.nodes.spec('n1').admin}/")
    cluster.wait("no lag", lambda: tab.texts("#tiles dd")[-2:] == ["none", "uploads every 100 ms"])
    backups.rename(tmp_path / "unmounted")
    backups.touch()
    cluster.redis("n1").set("key", "value")
    cluster.wait("the warning", lambda: tab.texts("#health") == ["Backup behind"])
    assert tab.texts("#tiles .warn")[0].endswith(" s")
    tab.screenshot(Path(os.environ.get("RAFTKV_SCREENSHOTS", tmp_path)) / "backup-behind.png", "light")
    assert tab.reported("Runtime.exceptionThrown") == []
