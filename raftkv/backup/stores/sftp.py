"""Connects to an SFTP server: it checks the host key, and limits each wait for the server.

Importing this module needs the extra `sftp`. Options from fsspec's configuration, such as `key_filename`, apply.

The login offers the keys first, and then the password. If the server hangs up after refusing a key, the login
reconnects and continues with the next key. Like OpenSSH, it also accepts a host key from known_hosts2, or from a line
without the port. A chained URL such as ``simplecache::sftp://`` is refused.

A command or a restore uses one connection. A running node uses up to three, and closes them when it stops.
"""

import socket
import threading
import time
import weakref
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import SplitResult, unquote

import paramiko
from fsspec.implementations.sftp import SFTPFileSystem

from raftkv.backup.stores import transfers
from raftkv.backup.stores.known_hosts import FILES, SSH_PORT, KnownHost, look_up
from raftkv.backup.stores.sftp_requests import Session


def open_sftp(url: SplitResult, on_progress: transfers.OnProgress, *, for_group: bool) -> tuple[Any, str]:
    """Return a connected file system and the path in it. fsspec itself would not percent-decode the URL."""
    options: dict[str, object] = {"timeout": transfers.STALL_S, "skip_instance_cache": True}
    if url.username:
        options["username"] = unquote(url.username)
    if url.password:
        options["password"] = unquote(url.password)
    if url.port is not None:
        options["port"] = url.port
    system = _FileSystem(url.hostname, **options)
    system.ftp.on_progress = on_progress
    system.permissions = 0o770 if for_group else 0o700
    return system, unquote(url.path)


class _HostKeyPolicy:
    """Checks a host key before the login. paramiko is given no keys, so it asks about each one."""

    def __init__(self, known: KnownHost) -> None:
        self._known = known

    def missing_host_key(self, client: paramiko.SSHClient, hostname: str, key: paramiko.PKey) -> None:
        if self._known.contradicts(key.asbytes()):
            raise paramiko.SSHException(
                f"the host key of {hostname} ({key.get_name()} {key.fingerprint}) contradicts known_hosts; "
                f"if the server has a new key, correct its entry in {' or '.join(FILES)}"
            )
        if not self._known.verifies(key.asbytes()):
            raise paramiko.SSHException(
                f"the SFTP server {self._known.name} is unknown; check its host key ({key.get_name()} "
                f"{key.fingerprint}), and add it to {' or '.join(FILES)}, for example with ssh-keyscan"
            )


class _Socket(socket.socket):
    """Ends a connection that takes no more data. paramiko would repeat a send that times out for ever."""

    def send(self, data: Any, flags: int = 0) -> int:
        end_s = time.monotonic() + transfers.STALL_S
        while time.monotonic() < end_s:
            with suppress(TimeoutError):  # paramiko sets a timeout of 0.1 s
                return super().send(data, flags)
        self.shutdown(socket.SHUT_RDWR)
        raise ConnectionAbortedError


def _open_session(transport: paramiko.Transport) -> Session:
    """paramiko has no time limit for the start of the subsystem."""
    limit = threading.Timer(transfers.STALL_S, transport.close)
    limit.daemon = True
    limit.start()
    try:
        session: Session = Session.from_transport(transport)
    finally:
        limit.cancel()
    session.get_channel().settimeout(transfers.STALL_S)
    return session


class _Transport(paramiko.Transport):  # type: ignore[misc]
    """Counts the user's keys that the server refuses, and skips those that earlier connections have offered."""

    keys_to_skip = 0
    refused_keys = 0

    def auth_publickey(self, username: str, key: paramiko.PKey) -> Any:
        try:
            if self.refused_keys < self.keys_to_skip:
                raise paramiko.AuthenticationException("Authentication failed.")
            return super().auth_publickey(username, key)
        except paramiko.SSHException:
            # If the server has hung up, only the connection's first key is known to have been examined.
            if self.is_active() or self.refused_keys == self.keys_to_skip:
                self.refused_keys += 1
            raise


def _new_transport(
    known: KnownHost, keys_to_skip: int, connection: socket.socket, **options: Any
) -> paramiko.Transport:
    """Prefer the known types of host key, because a server has several keys and presents only one."""

    def is_unknown(algorithm: str) -> bool:
        key_type = "ssh-rsa" if algorithm.startswith("rsa-sha2-") else algorithm
        return key_type not in known.key_types

    if isinstance(connection, socket.socket):  # and not a configured proxy
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if type(connection) is socket.socket:
        connection = _Socket(fileno=connection.detach())
    transport = _Transport(connection, **options)
    transport.keys_to_skip = keys_to_skip
    security = transport.get_security_options()
    security.key_types = sorted(security.key_types, key=is_unknown)
    return transport


class _FileSystem(SFTPFileSystem):  # type: ignore[misc]
    permissions: int
    """The mode bits that new files and directories may have. The server's umask applies too."""

    def _connect(self) -> None:
        self.known_host = look_up(self.host, int(self.ssh_kwargs.get("port", SSH_PORT)))
        self.client = paramiko.SSHClient()
        weakref.finalize(self, self.client.close)
        self.client.set_missing_host_key_policy(_HostKeyPolicy(self.known_host))
        try:
            self._log_in()
            self.ftp = _open_session(self.client.get_transport())
        except BaseException:
            self.client.close()
            raise

    def _log_in(self) -> None:
        """Offer each key, and then the password. If the server hangs up after refusing a key, go on in a new connection.

        OpenSSH does that after `MaxAuthTries`. Servers that are written in Go do it at the second attempt, because
        paramiko requests the authentication service again.
        """
        skipped = 0
        while True:
            options = {"transport_factory": partial(_new_transport, self.known_host, skipped), **self.ssh_kwargs}
            try:
                self.client.connect(self.host, **options)
            except paramiko.SSHException, EOFError, ConnectionError:
                transport = self.client.get_transport()
                if not isinstance(transport, _Transport) or transport.is_active() or transport.refused_keys <= skipped:
                    raise
                skipped = transport.refused_keys
                self.client.close()
            else:
                return
