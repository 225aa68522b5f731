"""When the preStop hook lets a node stop. `make test-deploy` runs it in a pod."""

import socket

import pytest

from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv_cli import pre_stop

NODES = {
    "v": {"role": "follower", "membership": "voter"},
    "x": {"role": "unreachable", "membership": "voter"},
    "e": {"role": "not_admitted", "membership": "voter"},
    "s": {"role": "follower", "membership": "standby"},
}


def status_of(letters):
    """Describe the nodes n0, n1 and so on: a voter, a voter that is down, an emptied voter, or a standby."""
    return ClusterStatus("c", None, 1, [NodeStatus(f"n{n}", **NODES[letter]) for n, letter in enumerate(letters)])


@pytest.mark.parametrize("nodes", ["vvx", "vve", "vvxs", "vvvx", "vvvxx", "vxx"])
def test_a_voter_is_needed_while_no_other_can_be_spared(nodes):
    """A node that has lost its data is as absent as one that is down."""
    assert pre_stop.is_needed(status_of(nodes), "n0")


@pytest.mark.parametrize("nodes", ["v", "vv", "vvv", "vvvvx", "evv", "svvx"])
def test_a_node_is_not_needed_if_waiting_would_gain_nothing(nodes):
    """The majority survives its stop, it does not count itself, or no repair is to come."""
    assert not pre_stop.is_needed(status_of(nodes), "n0")


@pytest.mark.parametrize(
    ("statuses", "lookups"),
    [
        (["vvx", "vve", "vvv"], [0, socket.EAI_AGAIN]),
        (["vvx", "vvx"], [0, socket.EAI_NONAME]),
        (["vvx", None], [0]),
    ],
    ids=["repaired", "all pods deleted", "node gone"],
)
def test_the_hook_waits_until_its_node_may_stop(statuses, lookups, monkeypatch):
    """It consumes exactly these answers. A name server that is down does not end the wait."""
    answers, errors = iter(statuses), iter(lookups)

    def resolve(*_):
        if error := next(errors):
            raise socket.gaierror(error, "")

    monkeypatch.setattr(pre_stop, "POLL_SECONDS", 0)
    monkeypatch.setattr(pre_stop, "read_status", lambda _: (nodes := next(answers)) and status_of(nodes))
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    pre_stop.wait_until_dispensable("n0", "url", "ready")
    assert [*answers, *errors] == []
