"""Explains what a node without a leader is waiting for, in the status, in `/readyz` and in the log."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Mapping
from typing import Final

from raftkv.events import EventLogger
from raftkv.raft.node import Raft
from raftkv.raft.quorum import majority
from raftkv.raft.types import NodeId
from raftkv.server.settings import Address

LOG_DELAY_SECONDS: Final = 1.0
"""Nodes that are started together connect within this time, and log nothing."""


def waiting_for(raft: Raft, is_connected: Callable[[NodeId], object]) -> str:
    """Return which members must connect before `raft` can have a leader. Empty if none is missing, or it has one."""
    view = raft.view
    missing = [
        member
        for member in view.configuration.members
        if member.id in view.voting and member.id != raft.node and not is_connected(member.id)
    ]
    if raft.leader is not None or not missing:
        return ""
    names = ", ".join(f"{member.id} at {member.peer_address}" for member in missing)
    if not view.formed:
        return f"waiting for {names}: a new cluster forms only once all its initial members are up together"
    voters = len(view.voting)
    if voters - len(missing) >= majority(voters):
        return ""
    return f"waiting for {names}: an election needs {majority(voters)} of the {voters} voters"


def advice_on_moving(moved: Mapping[NodeId, Address]) -> str:
    """Return what to do if the setting `cluster` has the addresses `moved` for members that do not answer."""
    listed = ", ".join(f"{name} at {address}" for name, address in moved.items())
    return (
        f"The setting cluster has other addresses ({listed}), but is used only to form a cluster. If the members have "
        f"moved, start each once with --join and the new address of another, here --join {moved[min(moved)]}"
    )


async def log_until_leader(raft: Raft, reason: Callable[[], str], stop: asyncio.Event, events: EventLogger) -> None:
    """Log each change of `reason` until a node that has just started knows a leader, or until `stop` is set."""
    logged = ""
    while True:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LOG_DELAY_SECONDS):
                await stop.wait()
        if stop.is_set() or raft.leader is not None:
            return
        if (waiting := reason()) and waiting != logged:
            logged = waiting
            events.warning("waiting_for_members", reason=waiting)
