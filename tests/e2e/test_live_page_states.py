"""What the live page makes of each state of a cluster. The admin server is real, and its data is a changed recording."""

import asyncio
import json
import os
import threading
from pathlib import Path

import pytest

from raftkv.server.admin_port.http import AdminServer
from tests.e2e.browser import open_tab
from tests.server.admin_port.http_pages import ANYWHERE, pages
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long

MARKUP = "<img src=x>"
QUEUE = {"name": "thumbnails-of-uploaded-photos", "database": 0}
LOCK = {"name": "nightly-report", "slots": 1, "holders": 1, "waiters": 12, "token": "1152921504606846977"}


def recording():
    """Return the overview of the follower n2, in a healthy cluster that n1 leads."""
    return json.loads(Path(__file__).with_name("live_page_overview.json").read_bytes())


class Recorded:
    """Implements `http.Details` with a given overview."""

    def __init__(self):
        self.document = None

    def may_see_names(self, login):
        return True

    async def overview(self):
        return self.document

    async def coordination(self):
        queue = QUEUE | {"tasks": [123_456] * len(self.document["task_states"])}
        return self.document["coordination"] | {"held": 1, "queue_count": 1, "locks": [LOCK], "queues": [queue]}


@pytest.fixture(scope="module")
def site():
    """Provide the address of an admin server, and the source of its data."""
    details, loop = Recorded(), asyncio.new_event_loop()
    server = AdminServer(pages(details=details))
    address = loop.run_until_complete(server.listen(ANYWHERE))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    yield f"http://{address}/", details
    asyncio.run_coroutine_threadsafe(server.close(), loop).result(DEADLINE_SECONDS)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


@pytest.fixture(scope="module")
def tab(tmp_path_factory):
    with open_tab(tmp_path_factory.mktemp("profile")) as tab:
        yield tab


@pytest.fixture
def show(site, tab, request):
    """Provide a function that opens the page with the given changes to the recording."""
    url, details = site

    def show(*, width=1180, status=None, **changes):
        document = recording()
        document["status"] |= (status or {}) | {"cluster": request.node.name}
        details.document = document | changes
        tab.resize(width)
        tab.call("Page.navigate", url=url)
        wait_until("the page", lambda: tab.texts("#cluster") == [request.node.name])
        if pictures := os.environ.get("RAFTKV_SCREENSHOTS"):
            tab.screenshot(Path(pictures) / f"{request.node.name}.png", width=width)

    tab.events.clear()
    yield show
    assert tab.reported("Runtime.exceptionThrown") == []


def shortage(node, cause, *, refuses_all=False):
    return {"node": node, "cause": cause, "reason": f"{MARKUP} was deleted", "refuses_all": refuses_all}


@pytest.mark.parametrize(
    ("shortages", "badge", "words"),
    [
        ([shortage("n1", "quota"), shortage("n3", "quota")], "Quota reached", "n1 and n3. Writes that add data are"),
        ([shortage("n3", "disk"), shortage("n1", "quota")], "Quota reached", "Disk full on n3"),
        ([shortage("n1", "disk", refuses_all=True)], "Disk full", "All writes are refused"),
        ([shortage("n3", "disk")], "Disk full", "The leader still accepts writes"),
        ([shortage("n1", "other", refuses_all=True)], "Cannot store writes", f"{MARKUP} was deleted"),
    ],
    ids=["quota", "two-causes", "disk", "follower", "files"],
)
def test_a_shortage_is_named_with_what_it_refuses(show, tab, shortages, badge, words):
    show(shortages=shortages)
    assert tab.texts("#health") == [badge]
    assert words in tab.texts("#notices")[0]
    assert tab.texts("#notices img") == []


@pytest.mark.parametrize("leader", [None, "n2"])
def test_a_banner_names_the_silent_voters_that_writes_wait_for(show, tab, leader):
    nodes = [node if node["name"] == "n2" else node | {"role": "silent"} for node in recording()["status"]["nodes"]]
    show(status={"leader": leader, "nodes": nodes}, voters_counting=1, failures_tolerated=-1)
    [banner] = tab.texts("#notices p")
    assert banner.startswith("Writes cannot succeed")
    assert banner.endswith("; waiting for n1 and n3.")


def test_a_follower_that_reaches_only_its_leader_reports_no_outage(show, tab):
    show(voters=5, voters_counting=2, failures_tolerated=-1)
    assert (tab.texts("#health"), tab.texts("#notices p")) == (["Degraded"], [])


@pytest.mark.parametrize(
    ("membership", "kept_voters", "health"),
    [("learner", 3, "Healthy"), ("learner", 0, "Degraded"), ("learner", 5, "Degraded"), ("standby", 3, "Degraded")],
)
def test_a_stopped_learner_is_no_fault_while_the_cluster_has_the_voters_that_it_keeps(
    show, tab, membership, kept_voters, health
):
    nodes = recording()["status"]["nodes"]
    former = nodes[0] | {"name": "former", "role": "unreachable", "membership": membership}
    show(status={"nodes": [*nodes, former], "kept_voters": kept_voters})
    assert tab.texts("#health") == [health]


def test_only_an_old_count_shows_its_age(show, tab):
    show(keys=30_000, ages_ms={"keys": 22_000, "coordination": 8_000, "disk": 900})
    assert tab.texts("#tiles .note div") == ["counted 22 s ago"]
    assert tab.texts("#queues-note") == ["1 queue, as of 8.0 s ago"]
    assert tab.texts("#tiles")[0].count(" ago") == 1


def test_a_long_latency_is_in_seconds_and_errors_count_as_requests(show, tab):
    rates = {"reads_per_s": 0, "writes_per_s": 0, "others_per_s": 0, "errors_per_s": 7}
    show(samples=[{"at_ms": recording()["now_ms"], **rates, "write_p99_ms": 9_950, "fsync_p99_ms": 999.7}])
    assert tab.texts("#tiles .value")[2:4] == ["7", "9.95 s"]
    assert tab.texts("#latency .legend b") == ["–", "9.95 s", "1 s"]
    assert {"5 s", "10 s"} < set(tab.texts("#latency text"))


def test_the_tiles_of_requests_and_latency_say_that_they_cover_one_node(show, tab):
    rates = {"reads_per_s": 0, "writes_per_s": 1, "others_per_s": 0, "errors_per_s": 0}
    show(clients=2, samples=[{"at_ms": recording()["now_ms"], **rates, "write_p99_ms": 0}])
    assert tab.texts("#tiles .note")[2:4] == ["this node, 2 clients", "this node, p99"]
    assert tab.texts("#tiles .value")[3] == "< 1 ms"


@pytest.mark.parametrize(
    ("changes", "gaps", "elections"),
    [
        ([(4, None), (4, "n1")], ["–"], 0),
        ([(4, None), (6, None), (6, "n1")], ["–"], 0),
        ([(4, None), (4, "n1"), (4, None), (4, "n1")], ["–"], 0),
        ([(4, None), (4, "n1"), (4, None), (5, None), (5, "n3")], ["2.0 s", "–"], 1),
        ([(4, None), (5, None), (5, "n2")], ["2.0 s"], 1),
    ],
    ids=["restart", "restart-after-elections", "reconnection", "failover", "own-victory"],
)
def test_finding_a_leader_is_no_election(show, tab, changes, gaps, elections):
    began_ms = recording()["now_ms"] - 10_000
    show(role_changes=[{"at_ms": began_ms + 1000 * n, "term": t, "leader": by} for n, (t, by) in enumerate(changes)])
    assert tab.texts("#elections td:nth-child(4)") == gaps
    assert len(tab.texts("#throughput .election")) == elections
    assert sum(not since.startswith("before") for since in tab.texts("#elections td:first-child")) == elections


@pytest.mark.parametrize("width", [390, 900])
def test_every_cell_is_within_the_width_of_its_box(show, tab, width):
    show(width=width)
    assert tab.texts('#queues td[data-heading="Failed"]') == ["123,456"]
    is_outside = "(cell) => cell.getBoundingClientRect().right > cell.closest('section').getBoundingClientRect().right"
    assert tab.evaluate(f"[...document.querySelectorAll('td')].filter({is_outside}).map((td) => td.textContent)") == []
    assert tab.evaluate("document.documentElement.scrollWidth") == width
