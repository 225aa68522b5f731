"""Decides whether a node without a cluster secret lets a stranger join, and so copy all of its data.

Any account of the machine can reach a loopback peer port. That must not be a way around a private socket or a password.
Without a secret, members are known only by their names and addresses, as they may not have been given the password.
"""

from __future__ import annotations

from collections.abc import Sequence

from raftkv.codec.handshake import Hello
from raftkv.raft.types import Member
from raftkv.server.settings import NodeSettings
from raftkv.server.startup.join import BOOTSTRAP, OBSERVER


def join_refusal(
    settings: NodeSettings, members: Sequence[Member], caller: Hello, *, has_proof: bool, has_data: bool
) -> str | None:
    """Return why the node refuses `caller`, or None.

    Args:
        settings: this node's settings.
        members: the members that it knows.
        caller: the node that has dialed it.
        has_proof: the caller has proved a secret or the password.
        has_data: this node's log is not empty. Until then it does not know the members.
    """
    name = settings.name
    if caller.is_inquiry and caller.node in (OBSERVER, BOOTSTRAP):
        return None
    if settings.solitary and all(member.id == name for member in members):
        return (
            f'{name} runs alone and accepts no other node; give that Node an address, as in peer="{settings.peer}", '
            'and initial_cluster_state="existing"'
        )
    is_protected = settings.secret is not None or (settings.tls is not None and not settings.tls_optional)
    if settings.password is None or is_protected or settings.insecure or has_proof or not has_data:
        return None
    if any((member.id, member.peer_address) == (caller.node, caller.peer_address) for member in members):
        return None
    return (
        f"{name} has a password and no cluster secret, so a new node must know that password; give both nodes the "
        "same password, or the same secret"
    )
