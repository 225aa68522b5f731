"""Each kind of request takes the route of the table in `Routes.choose`, or names what it waits for."""

import pytest

from raftkv.node.router.frontend.pipeline import PipelineDispatcher
from raftkv.node.router.frontend.routes import Route, Routes
from raftkv.node.router.ordering import Wait
from tests.node.router.harness import RouterHarness


def results_of(owner, method, pipeline, monkeypatch):
    """Submit the comma-separated requests of `pipeline` to a leader, and return what `method` returned."""
    harness = RouterHarness()
    harness.lead()
    harness.commit_groups()
    original, results = getattr(owner, method), []

    def record(*arguments):
        results.append(original(*arguments))
        return results[-1]

    monkeypatch.setattr(owner, method, record)
    harness.ask(*pipeline.split(", "))
    return results


@pytest.mark.parametrize(
    ("pipeline", "routes"),
    [
        ("GET a", []),
        ("GET a, GET b", [Route.READ]),
        ("DEL a, GET a, DEL a", [Route.WRITE]),
        ("DEL a, HVALS h, DEL a", [Route.WRITE, Route.LOGGED_READ, Route.WRITE]),
        ("DEL a, PING, BLPOP l 0", [Route.WRITE, Route.LOCAL, Route.BLOCKING]),
        ("MULTI, GET a, EXEC", [Route.TRANSACTION, Route.QUEUE, Route.TRANSACTION]),
        ("ACL SETUSER app", [Route.USER_CHANGE]),
        ("RAFTKV.BACKUP BEGIN", [Route.LOCAL_AFTER_READ]),
    ],
)
def test_requests_take_their_routes(pipeline, routes, monkeypatch):
    assert results_of(Routes, "choose", pipeline, monkeypatch) == routes


@pytest.mark.parametrize(
    ("pipeline", "wait"),
    [
        ("DEL a, GET a", Wait.WRITES),
        ("DEL a, WATCH a", Wait.WRITES),
        ("GET a, DEL a", Wait.READS),
        ("WATCH a, MULTI, EXEC", Wait.READS),
        ("LPOP l, LPOP l, LPOP l, LPOP l, LPOP l", Wait.WRITE_LIMIT),
        ("DEL a, PUBLISH c m", Wait.ANSWERS),
        ("DEL a, MULTI, PUBLISH c m, EXEC", Wait.ANSWERS),
        ("PING, HELLO 3", Wait.DELIVERY),
        ("MULTI, RESET", Wait.DELIVERY),
        ("ACL SETUSER app, PING", Wait.OUTCOME),
        ("MULTI, SELECT 1, DEL a, EXEC, DEL a", Wait.OUTCOME),
        ("MULTI, DEL a, PUBLISH c m, EXEC, EVAL return 0", Wait.MESSAGES),
        ("BLPOP l 0, PING", Wait.BLOCKED),
        ("WAIT 2 0", Wait.CONDITION),
        ("QUIT, PING", Wait.CLOSING),
        ("BLPOP l 0", None),
    ],
)
def test_the_last_request_names_its_wait(pipeline, wait, monkeypatch):
    assert results_of(PipelineDispatcher, "dispatch", pipeline, monkeypatch) == [wait]


def test_the_table_lists_every_route():
    assert [route for route in Route if f"  {route.name}  " not in Routes.choose.__doc__] == []
