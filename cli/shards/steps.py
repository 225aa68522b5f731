"""Sends RAFTKV.SHARD to the leader of one group, and waits for its effect."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.client.direct import Unreachable
from raftkv.client.replies import Answer
from raftkv.errors import RaftkvError, ReplyError, Unavailable, Uncertain
from raftkv.shards.resume import GroupState
from raftkv_cli.config.server_option import at_node
from raftkv_cli.hints import Hint
from raftkv_cli.polling import Result, WaitTimeout, wait_until
from raftkv_cli.queries import ask, leader_status

REFUSAL_TIMEOUT_S: Final = 10.0
"""How long to repeat a request that is refused for the moment, as during an election."""
STEP_TIMEOUT_S: Final = 30.0
PAUSE_S: Final = 0.1


def at_leader(servers: str, *words: str, timeout_s: float = REFUSAL_TIMEOUT_S) -> Answer:
    """Return the reply of the leader of `servers`, which are nodes of one group.

    Raises:
        Unavailable, ReplyError, Unreachable: The request had no effect.
        Uncertain: The leader did not reply.
    """
    deadline = time.monotonic() + timeout_s
    while True:
        leader = None
        try:
            status = leader_status(servers)
            leader = at_node(servers, status.node(status.leader or "").client or "")
            return ask(leader, "RAFTKV.SHARD", *words)
        except Unreachable as error:
            if leader is None or words[0] in ("CHECK", "STATE"):
                raise
            raise Uncertain(f"the leader did not answer: {error}") from error
        except (ReplyError, Unavailable) as error:
            if leader is not None and "unknown command" in str(error).lower():
                raise ReplyError("sharding needs release 0.4.0 or later on all nodes; upgrade them first") from error
            is_final = isinstance(error, ReplyError) and error.code != "CLUSTERDOWN"
            if is_final or time.monotonic() >= deadline:
                raise
        time.sleep(PAUSE_S)


def state_of(servers: str) -> GroupState:
    """Return what the leader of `servers` has applied."""
    reply = at_leader(servers, "STATE")
    try:
        return msgspec.json.decode(reply if isinstance(reply, bytes) else b"", type=GroupState)
    except (ValueError, RecursionError) as error:
        raise ReplyError(f"the leader's reply is not the state of a group: {error}") from error


def ask_node(servers: str, address: str | None, kind: type[Result], *words: str) -> Result:
    """Return the document that the node at `address` replies with to RAFTKV.SHARD. Raises `RaftkvError`."""
    if not address:
        raise Unreachable("it is unreachable")
    return document_in(ask(at_node(servers, address), "RAFTKV.SHARD", *words), kind)


def document_in(reply: Answer, kind: type[Result]) -> Result:
    """Decode a JSON reply. Raises `ReplyError`."""
    try:
        return msgspec.json.decode(reply if isinstance(reply, bytes) else b"", type=kind)
    except (ValueError, RecursionError) as error:
        raise ReplyError(f"the node's reply is malformed: {error}") from error


def reason_for(error: RaftkvError) -> str:
    """Describe why a node has not answered a subcommand that release 0.4.0 lacks."""
    return "this needs release 0.5.0 or later" if "unknown subcommand" in str(error).lower() else str(error)


def await_outcome(what: str, probe: Callable[[], Result | None], timeout_s: float = STEP_TIMEOUT_S) -> Result:
    """Return the first truthy result of `probe`, whose errors are ignored. Raises `Uncertain`."""

    def attempt() -> Result | None:
        with suppress(RaftkvError):
            return probe()
        return None

    try:
        return wait_until(what, attempt, timeout_s)
    except (WaitTimeout, KeyboardInterrupt) as error:
        reason = str(error) or f"the command was interrupted while waiting for {what}"
        raise Uncertain(f"{reason}; `{Hint.SHARD_LIST.line()}` shows the groups") from error


def take_step(servers: str, *words: str, until: Callable[[GroupState], object]) -> None:
    """Propose a step, and wait `until` the state shows it."""
    at_leader(servers, *words)
    await_outcome(f"{words[0]} to be applied", lambda: until(state_of(servers)))


def enable_sharding(servers: str) -> None:
    """Make the cluster at `servers` the home group."""
    take_step(servers, "ENABLE", until=lambda now: now.stored)
