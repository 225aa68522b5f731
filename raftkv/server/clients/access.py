"""Connects the router's access control to the client port, the password file and the data directory.

It also decides on *protected mode*: while the default user may do everything without a password, only the node's own
machine is served. That is decided at each change of users, because ACL SETUSER can set or remove the password.
"""

from typing import Final

import msgspec

from raftkv.errors import Corrupt, StorageError, Unreadable
from raftkv.kv.acl.users import DEFAULT, OPEN_DEFAULT
from raftkv.node.router.users.control import AccessControl
from raftkv.node.router.users.directory import KnownUsers
from raftkv.server.clients.client_listener import ClientServer
from raftkv.server.runtime.runtime import EventLoopRuntime
from raftkv.storage import users_file
from raftkv.storage.disk import Disk
from raftkv.storage.users_file import RESET_PATH, USERS_PATH
from raftkv.support.events import EventLogger

_RETRY_MS: Final = 5_000
_NOT_REPLICATED_MS: Final = 10_000


class AccessWiring:
    """Starts access control, and audits and saves the known users whenever they change.

    Args:
        access: the router's access control.
        password: the content of the password file, if any.
        disk: the data directory.
        clients: the client port.
        runtime: runs the saving off the event loop.
        events: the node's log.
        trusts_network: serve other machines even without a password.

    Raises:
        StorageError: the disk failed.
    """

    def __init__(
        self,
        access: AccessControl,
        password: bytes | None,
        disk: Disk,
        clients: ClientServer,
        runtime: EventLoopRuntime,
        events: EventLogger,
        *,
        trusts_network: bool = False,
    ) -> None:
        self._trusts_network = trusts_network
        self._access = access
        self._password = password
        self._disk = disk
        self._clients = clients
        self._runtime = runtime
        self._events = events
        self._saving = False
        self._file_is_outdated = False
        self._saved, reset_id = self._load()
        self._audited = {DEFAULT: OPEN_DEFAULT} | {user.name: user for user in self._saved.table.users}
        access.start(self._saved, password, reset_id)
        access.on_login, access.on_change, clients.on_in_process = clients.authenticated, self._changed, access.trust
        self._changed()
        if access.proposals.pending is not None:
            runtime.after(_NOT_REPLICATED_MS, self._warn_if_pending)

    def _load(self) -> tuple[KnownUsers, bytes | None]:
        known, reset_id = KnownUsers(), None
        try:
            if (encoded := users_file.load(self._disk, USERS_PATH)) is not None:
                known = msgspec.msgpack.decode(encoded, type=KnownUsers)
        except (Corrupt, Unreadable, msgspec.DecodeError) as error:
            known = KnownUsers(newest=1)  # there are users, so stay closed until the state has them
            self._events.warning("users_file_damaged", file=USERS_PATH, reason=str(error))
        try:
            reset_id = users_file.load(self._disk, RESET_PATH)
        except (Corrupt, Unreadable) as error:
            self._events.warning("users_file_damaged", file=RESET_PATH, reason=str(error))
        return known, reset_id

    def _changed(self) -> None:
        access = self._access
        before, self._audited = self._audited, access.directory.users
        access.audit.passwords_changed(before, self._audited, access.directory.file_hash)
        self._clients.requires_authentication = access.needs_login
        self._protect()
        if access.proposals.reset_id in access.directory.table.summary.resets:
            access.proposals.reset_id = None
            self._events.warning("default_user_reset", has_password=self._password is not None)
            self._runtime.background(lambda: users_file.remove(self._disk, RESET_PATH), lambda result: None)
        default = access.directory.users[DEFAULT]
        outdated = access.proposals.pending is None and access.directory.file_hash not in (None, *default.passwords)
        if outdated and not self._file_is_outdated and not access.directory.lagging:
            self._file_is_outdated = True
            reason = "the default user's password was changed after this file was applied; update the file"
            self._events.warning("password_file_outdated", reason=reason)
        self._save()

    def _protect(self) -> None:
        clients, was_protected = self._clients, self._clients.is_protected
        clients.is_protected = not (self._trusts_network or self._access.restricted)
        if clients.is_protected and not was_protected:
            for connection_id in clients.remote_clients():
                self._access.expel(connection_id)

    def _save(self) -> None:
        directory = self._access.directory
        known = directory.known
        if known.table == self._saved.table and (self._saved != KnownUsers() or not known.newest):
            return  # a reported revision matters only as the first sign that there are users
        if self._saving:
            return

        def done(result: object) -> None:
            self._saving = False
            if isinstance(result, StorageError):
                self._events.warning("users_not_saved", reason=str(result))
                self._runtime.after(_RETRY_MS, self._save)
            elif isinstance(result, BaseException):
                raise result
            else:
                self._saved = known
                self._save()

        self._saving = True
        self._runtime.background(lambda: users_file.store(self._disk, USERS_PATH, msgspec.msgpack.encode(known)), done)

    def _warn_if_pending(self) -> None:
        if self._access.proposals.pending is not None:
            reason = (
                "the password file protects only this node, and a reset waits, until the cluster has a leader; "
                "see `raftkv status`"
            )
            self._events.warning("users_not_replicated", reason=reason)
