"""The options with which a command reaches the peer ports. `raftkv init` writes their values to operator.toml."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from raftkv.admin.servers import client_settings
from raftkv.client.url import host_names
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address, Contacts
from raftkv.support.text.passwords import read_secret
from raftkv_cli.config.options import found_in

if TYPE_CHECKING:
    from raftkv.admin.peer_ports import PeerPorts

PEER_SETTINGS: Final = ("cluster", "secret", "tls_cert", "tls_key", "tls_ca")
"""The argument `only` of `node_options` that gives a command the arguments of `peer_ports`."""


def peer_ports(
    cluster: dict[str, Address] | None,
    secret_file: Path | None,
    tls_cert: Path | None,
    tls_key: Path | None,
    tls_ca: Path | None,
    join: Contacts | None = None,
) -> PeerPorts:
    """Return the access that these options describe. Raises `InvalidSettings`."""
    # Imported here so that the other commands start without loading the server.
    from raftkv.admin.peer_ports import PeerPorts
    from raftkv.server.encryption.tls import NodeTls

    if cluster is None and join is None:
        raise InvalidSettings("give --config with the file operator.toml from `raftkv init`, or --cluster")
    tls = None
    if tls_cert and tls_key and tls_ca:
        tls = NodeTls(tls_cert, tls_key, tls_ca, hosts={}, service=[one.host for one in join or ()] or _server_names())
    elif tls_cert or tls_key or tls_ca:
        raise InvalidSettings("the peer ports need all of --tls-cert, --tls-key and --tls-ca, or none")
    return PeerPorts(cluster or {}, b"" if secret_file is None else read_secret(secret_file, what="--secret-file"), tls)


def _server_names() -> tuple[str, ...]:
    """Return the host names by which RAFTKV_SERVER, or else the settings file, names the cluster."""
    if server := os.environ.get("RAFTKV_SERVER") or found_in(click.get_current_context()).values.get("server"):
        with suppress(InvalidSettings):  # it may be a data directory
            settings = client_settings(str(server))
            return settings.tls.names if settings.tls else host_names(settings.addresses)
    return ()
