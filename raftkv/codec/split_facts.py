"""The JSON documents of RAFTKV.SHARD NODE and CLIENTS, from which the command line judges a split. Only for admins."""

from typing import Literal

from msgspec import Struct


class NodeHoldings(Struct, frozen=True):
    """The size of a node's state, and a hash of the passphrase of its backups, which is empty without one."""

    store_bytes: int
    backup_key: str


class PlainConnection(Struct, frozen=True):
    """A connection that uses database 0, and has not asked for the slot map.

    `kind` is "pooled" if another connection of its library on its host has asked, as in a cluster client's pool. It is
    "raftkv" for one of raftkv's own clients.
    """

    address: str
    name: str
    library: str
    kind: Literal["plain", "pooled", "raftkv"]
