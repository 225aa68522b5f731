"""A timeout's error names the program's own call, and gives its cause and its outcome once."""

import asyncio
import socket

import pytest

import raftkv
from raftkv.client.timeouts import cause_of

OUTAGE = "n1 has no leader"


@pytest.mark.parametrize(
    ("reason", "known", "cause"),
    [
        ("the node did not answer within 4.99 s", OUTAGE, OUTAGE),
        ("CLUSTERDOWN there was no leader for 5 s; the request did not happen", OUTAGE, OUTAGE),
        (
            "the node did not answer within 0.1 s (before that: the node did not answer within 3 s)",
            "",
            "the node did not answer",
        ),
        ("refused (before that: another cluster)", OUTAGE, f"refused; another cluster; {OUTAGE}"),
        ("OVERLOADED too fast; the request did not happen", "", "OVERLOADED too fast"),
    ],
)
def test_a_cause_is_given_once(reason, known, cause):
    assert cause_of(reason, known) == cause


@pytest.fixture
def url():
    """That of a port that accepts no connection. A much shorter timeout could pass before the first attempt."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield f"raftkv://127.0.0.1:{bound.getsockname()[1]}?timeout=0.3"


@pytest.mark.parametrize(
    ("name", "call"),
    [
        ("modify()", lambda items: items.modify("key", abs)),
        ("pop()", lambda items: items.pop("key")),
        ("the read", lambda items: items["key"]),
        ("the assignment", lambda items: items.__setitem__("key", 1)),
        ("find()", lambda items: items.index(abs).find(1)),
    ],
)
def test_a_timeout_names_the_call_of_an_object(url, name, call):
    with pytest.raises(raftkv.Unavailable) as raised:
        call(raftkv.ReplicatedDict(url, "items"))
    text = str(raised.value)
    assert (text.startswith(f"{name} timed out after "), text.count("did not happen")) == (True, 1), text


def test_a_timeout_names_a_command_or_an_awaited_call(url):
    async def modify():
        await raftkv.aio.ReplicatedDict(url, "items").modify("key", abs)

    with pytest.raises(raftkv.Unavailable, match=r"^modify\(\) timed out"):
        asyncio.run(modify())
    with raftkv.connect(url) as client, pytest.raises(raftkv.Unavailable, match=r"^GET timed out"):
        client.get("key")
