"""The settings of a bare `raftkv node`: a cluster of one node on loopback.

They apply only if nothing identifies the node or refers to other nodes. A member of a real cluster that has lost a
setting must fail, and not form a cluster of its own.
"""

from pathlib import Path
from typing import Final

import click
from click.core import ParameterSource

from raftkv.net.addresses import Address
from raftkv.net.loopback import HOST
from raftkv_cli.config.options import found_in

_OF_A_MEMBER: Final = ("name", "cluster", "join", "standby", "voters", "advertise_peer")
_OF_A_COPY: Final = ("restored", "trust_copy")
"""These refer to other nodes too, unless the node cannot create a cluster."""


def apply_single_node_defaults(ctx: click.Context) -> None:
    """Fill in the missing settings of the node of `ctx`, if it is a bare one."""
    found, params = found_in(ctx), ctx.params
    peer = params["peer"] or Address(HOST, 7101)
    names = _OF_A_MEMBER + (() if params["initial_cluster_state"] == "existing" else _OF_A_COPY)
    is_member = any(ctx.get_parameter_source(name) not in (None, ParameterSource.DEFAULT) for name in names)
    if is_member or found.file is not None or not peer.is_loopback:
        return
    if params["client"] is None:
        params.update(client=Address(HOST, 7001), admin=params["admin"] or Address(HOST, 7201))
    params.update(name="n1", data_dir=params["data_dir"] or Path("raftkv-node"), peer=peer, cluster={"n1": peer})
    found.missing.clear()
