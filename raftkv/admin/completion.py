"""Waits until a membership change or a leadership transfer is complete, by polling the status of the cluster."""

import math
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from raftkv.admin.reporter import Hint, Reporter
from raftkv.client.direct import Unreachable
from raftkv.codec.status import ClusterStatus, NodeStatus
from raftkv.errors import RaftkvError, ReplyError, Unavailable, Uncertain

CHANGE_TIMEOUT_S: Final = 30.0
"""How long to wait for a change to complete after the leader has accepted it."""
_CHANGE_POLL_S: Final = 0.05
POLL_S: Final = 0.02
DEFAULT_ELECTION_TIMEOUT_MS: Final = 1_000
MARGIN_S: Final = 2.0

Steps = list[tuple[str, str]]
"""The verb and the argument of each part of a membership change."""
ReadStatus = Callable[[], ClusterStatus]


def await_change(
    leader_status: ReadStatus, begun: int, steps: Steps, timeout_s: float, poll_s: float = _CHANGE_POLL_S
) -> ClusterStatus:
    """Wait for the change that began at log index `begun` to complete, and return the resulting status.

    Raises:
        Unavailable: A new leader overwrote that entry, so the change had no effect.
        Uncertain: The change did not complete in time, or a concurrent change affected the same members.
    """
    deadline = time.monotonic() + timeout_s
    while time.monotonic() < deadline:
        try:
            status = leader_status()
        except Unavailable, Unreachable, ReplyError:
            pass  # a new leader may be elected soon
        else:
            if not status.changing and max(status.configuration, _own_commit_index(status)) >= begun:
                if status.configuration < begun:
                    raise Unavailable("the change was not applied: a new leader was elected that had not received it")
                if all(_is_reflected(status, verb, what) for verb, what in steps):
                    return status
                raise Uncertain("the membership is not as requested: another change followed or replaced this one")
        time.sleep(poll_s)
    raise Uncertain(
        f"the change started at log index {begun} and is not complete after {timeout_s:g} s; the cluster will "
        "continue with it"
    )


def _own_commit_index(status: ClusterStatus) -> int:
    """Return the commit index of the node that was asked. Only up to there is its configuration known to be current."""
    name = status.leader if status.report is None else status.report.name
    return next((node.committed or 0 for node in status.nodes if node.name == name), 0)


def await_votes(
    leader_status: ReadStatus, status: ClusterStatus, names: list[str], reporter: Reporter
) -> ClusterStatus:
    """Wait until the leader has promoted the learners `names`, or others in their place, and return the resulting status.

    Catching up takes time in proportion to the data, so the timeout runs only while they cannot do so.

    Raises:
        Uncertain: One of them was unreachable, wiped again, out of disk space or no longer a member for too long.
    """
    who = ", ".join(names)
    deadline = notice = time.monotonic() + CHANGE_TIMEOUT_S
    kept = math.inf if status.report is None else status.report.settings.get("voters", math.inf)
    while status.changing or not ({*names} <= {*status.counting_voters} or len(status.counting_voters) >= kept):
        if time.monotonic() > deadline:
            raise Uncertain(
                f"{who} was admitted, but does not vote and has not been catching up for {CHANGE_TIMEOUT_S:g} s; see "
                f"`{reporter.hint(Hint.MEMBER_LIST)}`, and do not stop another node yet"
            )
        if time.monotonic() > notice:
            reporter.notice(f"waiting for {who} to catch up; Ctrl-C ends the wait, not the replacement")
            notice = math.inf
        time.sleep(_CHANGE_POLL_S)
        with suppress(Unavailable, Unreachable, ReplyError):  # a new leader may be elected soon
            status = leader_status()
            if any(node.name in names and _is_catching_up(node) for node in status.nodes):
                deadline = time.monotonic() + CHANGE_TIMEOUT_S
    return status


def await_replacement(
    leader_status: ReadStatus, status: ClusterStatus, name: str, timeout_s: float, reporter: Reporter
) -> ClusterStatus:
    """Return the leader's status once a node answers it as `name`, which may still be starting, or after `timeout_s`."""
    began_s, has_reported = time.monotonic(), False
    while any(node.name == name and _may_be_starting(node) for node in status.nodes):
        if (waited_s := time.monotonic() - began_s) >= timeout_s:
            break
        if waited_s >= MARGIN_S and not has_reported:
            has_reported = True
            reporter.notice(f"waiting up to {timeout_s:g} s for {name} to start with an empty data directory")
        time.sleep(_CHANGE_POLL_S)
        with suppress(Unavailable, Unreachable, ReplyError):  # a new leader may be elected soon
            status = leader_status()
    return status


def _may_be_starting(node: NodeStatus) -> bool:
    """An empty node can be admitted only once it has answered the leader, as it has if it has got an entry."""
    return node.role == "unreachable" or (node.role == "not_admitted" and not node.last)


def _is_catching_up(node: NodeStatus) -> bool:
    return node.membership == "learner" and node.role not in ("unreachable", "not_admitted") and not node.disk_full


def _is_reflected(status: ClusterStatus, verb: str, what: str) -> bool:
    """Return whether `status` reflects the step. Steps that the status does not show count as reflected."""
    roles = {node.name: node.membership for node in status.nodes}
    match verb:
        case "add":
            return what.partition("=")[0] in roles
        case "remove":
            return what not in roles
        case "promote" | "demote":
            return roles.get(what) == ("voter" if verb == "promote" else "standby")
        case _:
            return True


def await_successor(status: ReadStatus, before: ClusterStatus, to: str | None, reporter: Reporter) -> str:
    """Return the new leader. The old one abandons a transfer after an election timeout.

    Raises:
        Unavailable: The leader is the same as before, or is not `to`.
        Uncertain: No leader is known.
    """
    settings = {} if before.report is None else before.report.settings
    wait_s = 2 * settings.get("election_timeout_ms", DEFAULT_ELECTION_TIMEOUT_MS) / 1000 + MARGIN_S
    deadline = time.monotonic() + wait_s
    while True:
        current = None
        with suppress(RaftkvError):
            current = status().leader
        if current is not None and current != before.leader and to in (None, current):
            return current
        if time.monotonic() > deadline:
            break
        time.sleep(POLL_S)
    if current is None:
        raise Uncertain(f"no leader is known {wait_s:g} s after the transfer began")
    raise Unavailable(
        f"{to or 'another voter'} did not take over within {wait_s:g} s, and {current} is the leader; "
        f"`{reporter.hint(Hint.DOCTOR)}` shows which nodes are in trouble"
    )
