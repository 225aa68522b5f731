"""Sends RAFTKV.SHARD to the leader of one group, and waits for its effect."""

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.admin.completion import POLL_S
from raftkv.admin.reporter import Hint
from raftkv.client.direct import Unreachable
from raftkv.client.replies import Answer
from raftkv.errors import RaftkvError, ReplyError, Unavailable, Uncertain
from raftkv.node.shards.resume import GroupState
from raftkv.support.polling import poll

REFUSAL_TIMEOUT_S: Final = 10.0
"""How long to repeat a request that is refused for the moment, as during an election."""
STEP_TIMEOUT_S: Final = 30.0
PAUSE_S: Final = 0.1


def ask_leader(admin: Admin, *words: str, timeout_s: float = REFUSAL_TIMEOUT_S) -> Answer:
    """Return the reply of the leader of `admin`, whose nodes are of one group.

    Raises:
        Unavailable, ReplyError, Unreachable: The request had no effect.
        Uncertain: The leader did not reply.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            leader = admin.at_leader(admin.leader_status())
            return (leader.ask if words[0] in ("CHECK", "STATE") else leader.change)("RAFTKV.SHARD", *words)
        except (ReplyError, Unavailable) as error:
            is_final = isinstance(error, ReplyError) and error.code != "CLUSTERDOWN"
            if is_final or time.monotonic() >= deadline:
                raise
        time.sleep(PAUSE_S)


def state_of(admin: Admin) -> GroupState:
    """Return what the leader of `admin` has applied."""
    reply = ask_leader(admin, "STATE")
    try:
        return msgspec.json.decode(reply if isinstance(reply, bytes) else b"", type=GroupState)
    except (ValueError, RecursionError) as error:
        raise ReplyError(f"the leader's reply is not the state of a group: {error}") from error


def ask_node[Result](admin: Admin, address: str | None, kind: type[Result], *words: str) -> Result:
    """Return the document that the node at `address` replies with to RAFTKV.SHARD. Raises `RaftkvError`."""
    if not address:
        raise Unreachable("it is unreachable")
    return document_in(admin.at(address).ask("RAFTKV.SHARD", *words), kind)


def document_in[Result](reply: Answer, kind: type[Result]) -> Result:
    """Decode a JSON reply. Raises `ReplyError`."""
    try:
        return msgspec.json.decode(reply if isinstance(reply, bytes) else b"", type=kind)
    except (ValueError, RecursionError) as error:
        raise ReplyError(f"the node's reply is malformed: {error}") from error


def await_outcome[Result](
    admin: Admin, what: str, probe: Callable[[], Result | None], timeout_s: float = STEP_TIMEOUT_S
) -> Result:
    """Return the first truthy result of `probe`, whose errors are ignored. Raises `Uncertain`."""

    def attempt() -> Result | None:
        with suppress(RaftkvError):
            return probe()
        return None

    try:
        if found := poll(attempt, timeout_s, POLL_S):
            return found
        reason = f"timed out after {timeout_s:g} s waiting for {what}"
    except KeyboardInterrupt:
        reason = f"the command was interrupted while waiting for {what}"
    raise Uncertain(f"{reason}; `{admin.reporter.hint(Hint.SHARD_LIST)}` shows the groups")


def take_step(admin: Admin, *words: str, until: Callable[[GroupState], object]) -> None:
    """Propose a step, and wait `until` the state shows it."""
    ask_leader(admin, *words)
    await_outcome(admin, f"{words[0]} to be applied", lambda: until(state_of(admin)))


def enable_sharding(admin: Admin) -> None:
    """Make the cluster at `admin` the home group."""
    take_step(admin, "ENABLE", until=lambda now: now.stored)
