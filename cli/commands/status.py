"""`raftkv status`: what one node knows of the whole cluster, and the asking of nodes that other commands share."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import click
import msgspec
from msgspec import Struct

from raftkv_cli.config.server_option import WHERE_TO_ASK, as_resolved, client_settings, server_option
from raftkv_cli.devcluster.connection import Answer, Connection, ErrorReply, Unreachable
from raftkv_cli.output import json_option, print_json, print_table


class NodeStatus(Struct, frozen=True):
    """One node. What is not known of a node that cannot be reached is None. `lag` is in entries behind the leader's commit."""

    name: str
    role: str
    pid: int | None
    client: str | None
    peer: str | None
    last: int | None
    committed: int | None
    applied: int | None
    digest: str | None
    lag: int | None
    membership: str = ""
    release: str | None = None
    version: int | None = None
    max_version: int | None = None


class Step(Struct, frozen=True):
    """What the leader is going to do by itself: `remove` the node, or let it `lead`. `in_ms`: when, if all stays as it is; None: not as
    long as something stands against it, which `reason` tells too."""

    action: str
    node: str
    reason: str
    in_ms: int | None


class Done(Struct, frozen=True):
    """What a node did last by itself, while it led, and when by its wall clock."""

    action: str
    node: str
    reason: str
    wall_ms: int


class Autopilot(Struct, frozen=True):
    """What the node that was asked does by itself: nothing unless it leads."""

    paused: bool
    steps: list[Step]
    last: Done | None


class ClusterStatus(Struct, frozen=True):
    """The cluster, as the node that was asked sees it."""

    cluster: str
    leader: str | None
    term: int
    nodes: list[NodeStatus]
    configuration: int = 0
    changing: bool = False
    autopilot: Autopilot | None = None
    machine_version: int | None = 1
    """Release 0.1.0 does not report it, and runs only at version 1. A node that is repairing its log does not know it."""
    restored: dict[str, str] = {}

    def node(self, name: str) -> NodeStatus:
        """The node called `name`."""
        return next(node for node in self.nodes if node.name == name)


def answers(servers: str, *arguments: str, timeout_s: float = 10.0) -> Iterator[Answer]:
    """The answers to a command from those of `servers` (``host:port,…``, or a URL) that give one, one after the other: the next is asked
    when its answer is wanted.

    Raises:
        ErrorReply: a node refused; if it is because there is nobody who could do it, the others were asked first.
        InvalidSettings: `servers` cannot be read.
        Unreachable: none could be reached; the message names each and why.
    """
    reasons = []
    refusal: ErrorReply | None = None
    answered = False
    settings = client_settings(servers)
    for address in as_resolved(settings.addresses):
        try:
            with Connection(str(address), timeout_s=timeout_s) as connection:
                if settings.password is not None:
                    connection.call("AUTH", settings.username, settings.password)
                answer = connection.call(*arguments)
        except ErrorReply as error:
            if answered:
                continue
            if "unknown command" in str(error).lower():
                raise ErrorReply(f"what answers at {address} is no node of raftkv: {error}") from error
            if not str(error).startswith("CLUSTERDOWN"):
                raise
            refusal = refusal or error
        except Unreachable as error:
            reasons.append(str(error))
        else:
            answered = True
            yield answer
    if refusal is not None and not answered:
        raise refusal
    if not answered:
        raise Unreachable(f"no node answers ({'; '.join(reasons)}); {WHERE_TO_ASK}")


def ask(servers: str, *arguments: str, timeout_s: float = 10.0) -> Answer:
    """The first of the `answers`. Raises what they do."""
    return next(answers(servers, *arguments, timeout_s=timeout_s))


def cluster_status(servers: str, *, timeout_s: float = 10.0) -> ClusterStatus:
    """What the first of `servers` that knows of a leader knows of the cluster, or else the first that answers: one that is cut off from the
    others must not be taken for all.

    Raises:
        ErrorReply: the node refused, or what answers there is not a raftkv node.
        InvalidSettings: `servers` cannot be read.
        Unreachable: none could be reached.
    """
    asked = answers(servers, "RAFTKV.STATUS", timeout_s=timeout_s)
    first = _status_in(next(asked))
    for answer in asked if first.leader is None else ():
        with suppress(ErrorReply):  # another one may know more, and need not
            known = _status_in(answer)
            if known.leader is not None:
                return known
    return first


def _status_in(answer: Answer) -> ClusterStatus:
    try:
        known = msgspec.json.decode(answer if isinstance(answer, bytes) else b"", type=ClusterStatus)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise ErrorReply(f"the node's answer is not a status: {error}") from error
    if any(node.name == known.leader for node in known.nodes):
        return known
    return msgspec.structs.replace(known, leader=None)  # one that has been removed leads until another has taken over


@click.command()
@server_option
@json_option
def status(server: str, as_json: bool) -> None:
    """Show the cluster: its leader and machine version, and each node's progress and release.

    A node that the one asked does not hear from has the role unreachable.
    """
    known = cluster_status(server)
    if as_json:
        print_json(known)
        return
    version = known.machine_version or "unknown"
    click.echo(f"cluster {known.cluster}  leader {known.leader or 'none'}  term {known.term}  version {version}")
    print_table(NodeStatus.__struct_fields__, [msgspec.structs.astuple(node) for node in known.nodes])
    for name, waiting in known.restored.items():
        click.echo(f"{name}: {waiting}")
