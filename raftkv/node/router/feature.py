"""`Feature`: how pub/sub, users, scripts, shards and tracking hear of requests and events.

Each feature is one object, which `node/assembly.py` constructs. It overrides the methods that concern it. The request
path also calls these hooks directly, most of them only while their feature is in use:

::

    feature   hook                              caller
    tracking  dispatched                        frontend/pipeline.py
              delivering, resume                frontend/front_end.py
              (WriteSession.on_batch)           replicated/session.py
              applied                           router.py
    pub/sub   execute, confirm                  frontend/local_dispatch.py
              resume                            frontend/front_end.py
    users     change                            frontend/pipeline.py
              execute_audited                   frontend/local_dispatch.py
              applied                           router.py
    scripts   is_busy                           frontend/front_end.py
    shards    passes                            frontend/fast_path.py, frontend/pipeline.py
              refresh                           router.py
"""

import enum
from collections.abc import Mapping
from typing import Any

from raftkv.kv.command import Spec
from raftkv.kv.replies import Failure, Reply, Simple
from raftkv.node.router.connection import Connection, Handler, PendingRequests
from raftkv.raft.types import NodeId


class Verdict(enum.Enum):
    """The outcome of admitting a request."""

    PROCEED = "proceed"
    WAIT = "wait"
    """The request stays at the head of its connection, which is marked dirty when it is worth trying again."""
    REFUSED = "refused"
    """The request has been given its reply slot, and is not executed."""


class Feature:
    """A part of the router with its own commands, peer messages and timers."""

    handlers: Mapping[str, Handler]
    """Its local commands, by name. A subcommand is named as in `acl|list`."""
    peer_messages: tuple[type, ...]
    """The types of message that `received` takes."""

    def admit(self, connection: Connection, pending: PendingRequests, refusal: Failure | None, now_ms: int) -> Verdict:
        """Decide on the request at `pending.position`. With `refusal`, reads and writes will get that error anyway."""
        raise NotImplementedError

    def received(self, node: NodeId, message: Any, now_ms: int) -> None:
        """Handle one of `peer_messages` from `node`."""
        raise NotImplementedError

    def connection_opened(self, connection: Connection) -> None:
        """Prepare a new client connection."""

    def connection_closed(self, connection: Connection) -> None:
        """Forget a client connection."""

    def peer_connected(self, node: NodeId) -> None:
        """Handle a new connection to `node`."""

    def peer_disconnected(self, node: NodeId) -> None:
        """Handle the loss of the connection to `node`."""

    def snapshot_installed(self) -> None:
        """Catch up with a state that has skipped entries, or has replaced a diverged one."""

    def tick(self, now_ms: int) -> None:
        """Do the periodic work, at each heartbeat interval."""


def help_lines(spec: Spec) -> Reply:
    """Return the reply to the HELP subcommand of `spec`."""
    lines = [f"{spec.name.upper()} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    for one in spec.subcommands:
        lines += [one.usage, f"    {one.summary}."]
    return [Simple(line) for line in lines]
