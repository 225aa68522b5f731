"""`PeerPorts`: an operator's access to the peer ports of a cluster, with its secret."""

from collections.abc import Mapping
from contextlib import nullcontext
from typing import Final, TypeVar

from raftkv.admin.effects import changing
from raftkv.codec.handshake import OBSERVER, Hello
from raftkv.codec.operator_requests import Reply, Request
from raftkv.errors import InvalidSettings
from raftkv.server.config.settings import Address
from raftkv.server.encryption.peer_encryption import CANNOT_ENCRYPT, can_encrypt
from raftkv.server.encryption.tls import NodeTls
from raftkv.server.operations.operator_client import connect, exchange
from raftkv.server.startup.join import INQUIRY_SECONDS

_Reply = TypeVar("_Reply", bound=Reply)
_READS: Final = ("Describe", "Read", "Check")
"""How the names of the requests that change nothing begin."""


class PeerPorts:
    """The nodes whose peer addresses are `cluster`, by name.

    Raises:
        InvalidSettings: the requests would reach another machine without encryption, although there is a secret.
    """

    def __init__(self, cluster: Mapping[str, Address], secret: bytes, tls: NodeTls | None) -> None:
        remote = [address for address in cluster.values() if not address.is_loopback]
        if remote and secret and tls is None and not can_encrypt():
            raise InvalidSettings(
                f"cannot encrypt the requests to {remote[0]} with the cluster secret: {CANNOT_ENCRYPT}; run the "
                "command on another machine, or give the nodes and the command certificates"
            )
        self.cluster = dict(cluster)
        self._secret = secret
        self._tls = tls

    def at(self, cluster: Mapping[str, Address]) -> PeerPorts:
        """Return other nodes, with the same credentials."""
        return PeerPorts(cluster, self._secret, self._tls)

    async def hello(self, name: str, as_name: str = OBSERVER) -> Hello:
        """Return what the node `name` states in a handshake.

        Raises:
            Unavailable: it does not answer.
            InvalidRequest: it refuses the credentials, or another node answers.
        """
        inquiry, hello = await connect(name, self.cluster[name], self._secret, self._tls, as_name, has_request=False)
        inquiry.transport.close()
        return hello

    async def hello_at(self, contact: Address, host: str) -> Hello:
        """Like `hello`, for whichever node answers at `host`, which is an address of `contact`."""
        inquiry, hello = await connect(host, contact, self._secret, self._tls, host=host, has_request=False)
        inquiry.transport.close()
        return hello

    async def ask(self, name: str, request: Request, kind: type[_Reply], timeout_s: float = INQUIRY_SECONDS) -> _Reply:
        """Send `request` to the node `name`, and return its reply.

        Raises:
            Unavailable: it does not answer the handshake, or cannot serve the request now. Nothing was changed.
            InvalidRequest: as for `hello`, or the node refuses the request. Nothing was changed.
            BackupError: the node cannot use a backup.
            Uncertain: the request was sent, and has no known outcome.
        """
        inquiry, _ = await connect(name, self.cluster[name], self._secret, self._tls)
        with nullcontext() if type(request).__name__.startswith(_READS) else changing():
            return await exchange(inquiry, name, request, kind, timeout_s)
