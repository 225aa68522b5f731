"""The settings of a bare `raftkv node`: a cluster of one node on loopback.

They apply only if nothing identifies the node or refers to other nodes. A member of a real cluster that has lost a
setting must fail, and not form a cluster of its own.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource

from raftkv.net.addresses import Address
from raftkv.net.loopback import HOST
from raftkv_cli.config.options import found_in

_OF_A_MEMBER: Final = (
    "name", "cluster", "join", "initial_cluster_state", "standby", "restored", "trust_copy", "advertise_peer",
)  # fmt: skip


def apply_single_node_defaults(ctx: click.Context) -> bool:
    """Fill in the missing settings of the node of `ctx`, if it is a bare one. Return whether it is."""
    found, params = found_in(ctx), ctx.params
    peer = params["peer"] or Address(HOST, 7101)
    is_member = any(ctx.get_parameter_source(name) not in (None, ParameterSource.DEFAULT) for name in _OF_A_MEMBER)
    if is_member or found.file is not None or not peer.is_loopback:
        return False
    if params["client"] is None:
        params.update(client=Address(HOST, 7001), admin=params["admin"] or Address(HOST, 7201))
    params.update(name="n1", data_dir=params["data_dir"] or Path("raftkv-node"), peer=peer, cluster={"n1": peer})
    found.missing.clear()
    return True
