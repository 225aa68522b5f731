"""A `Location` on an SFTP server. Importing this module needs the extra `sftp`.

It makes SFTP's requests itself. fsspec takes any error for a missing file, and its listing sends 50 requests at once and
loses entries if their replies arrive in another order.
"""

import socket
import stat
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import BinaryIO, Self, cast

from paramiko import SFTPAttributes, sftp

from raftkv.backup.stores.remote import Entry, RemoteDirectory
from raftkv.backup.stores.sftp_files import SftpReader, SftpWriter, close_quietly
from raftkv.backup.stores.sftp_requests import FSYNC, Request


class SftpDirectory(RemoteDirectory):
    """Its files are private, and are synced if the server offers that. All threads share one connection."""

    def for_thread(self) -> Self:
        return self

    def disconnect(self) -> None:
        """Close the connection. Requests in other threads then fail."""
        transport = self._system.ftp.get_channel().get_transport()
        if isinstance(transport.sock, socket.socket):
            with suppress(OSError):  # paramiko's thread would keep it open for 0.1 s, beside its replacement
                transport.sock.shutdown(socket.SHUT_RDWR)
        transport.close()

    def _send(self, command: int, *arguments: object) -> Request:
        return Request(self._system.ftp, command, *arguments)

    def exists(self) -> bool:
        try:
            self._send(sftp.CMD_STAT, self._path or "/").wait(sftp.CMD_ATTRS)
        except FileNotFoundError:
            return False
        return True

    def _entries(self) -> dict[str, Entry]:
        try:
            handle = self._send(sftp.CMD_OPENDIR, self._path or "/").wait(sftp.CMD_HANDLE).get_binary()
        except FileNotFoundError:
            return {}
        try:
            entries = dict(self._read_entries(handle))
        finally:
            close_quietly(self._system.ftp, handle)
        if not entries:
            self._check_searchable()
        return {name: entry for name, entry in entries.items() if name not in (".", "..")}

    def _read_entries(self, handle: bytes) -> Iterator[tuple[str, Entry]]:
        while True:
            try:
                reply = self._send(sftp.CMD_READDIR, handle).wait(sftp.CMD_NAME)
            except EOFError:
                return
            for _ in range(reply.get_int()):
                name = reply.get_binary().decode(errors="replace")
                reply.get_binary()  # its line in `ls -l`
                attributes = SFTPAttributes._from_msg(reply)
                yield name, Entry(stat.S_ISDIR(attributes.st_mode), attributes.st_size or 0)

    def _check_searchable(self) -> None:
        """OpenSSH omits the entries that it may not examine, even ".". Other servers may not know that name."""
        try:
            self._send(sftp.CMD_STAT, f"{self._path}/.").wait(sftp.CMD_ATTRS)
        except OSError as error:
            if isinstance(error, PermissionError | ConnectionError | TimeoutError):
                raise

    def _size(self, name: str) -> int | None:
        reply = self._send(sftp.CMD_STAT, f"{self._path}/{name}").wait(sftp.CMD_ATTRS)
        return cast("int | None", SFTPAttributes._from_msg(reply).st_size)

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        return cast(BinaryIO, SftpReader(self._system.ftp, f"{self._path}/{name}"))

    def put(self, name: str, data: bytes) -> None:
        with self._new_file(name) as file:
            file.write(data)
        self._sync()

    @contextmanager
    def create(self, name: str) -> Iterator[BinaryIO]:
        no_directory = None
        try:
            self._make(self._system.permissions)
        except OSError as error:  # a server in front of an object store may need no directory
            no_directory = error
        try:
            file = self._new_file(name)
        except OSError as error:
            raise no_directory or error from None
        with file:
            yield cast(BinaryIO, file)
        self._sync()

    def _new_file(self, name: str) -> SftpWriter:
        return SftpWriter(self._system.ftp, f"{self._path}/{name}", 0o666 & self._system.permissions)

    def _make(self, mode: int) -> None:
        """As with a local backup, only the last directory is private, and an existing one keeps its mode."""
        if self._path and not self.exists():
            self.parent()._make(0o777)
            attributes = SFTPAttributes()
            attributes.st_mode = mode
            self._send(sftp.CMD_MKDIR, self._path, attributes).wait()
            self.parent()._sync()

    def _sync(self) -> None:
        """Make new names durable, if the server can open and sync a directory. OpenSSH on Unix can."""
        if not self._system.ftp.offers_fsync:
            return
        try:
            opening = self._send(sftp.CMD_OPEN, self._path or "/", sftp.SFTP_FLAG_READ, SFTPAttributes())
            handle = opening.wait(sftp.CMD_HANDLE).get_binary()
            syncing = self._send(sftp.CMD_EXTENDED, FSYNC, handle)
            self._send(sftp.CMD_CLOSE, handle).wait()
            syncing.wait()
        except OSError as error:
            if isinstance(error, ConnectionError | TimeoutError):
                raise

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            self._send(sftp.CMD_REMOVE, f"{self._path}/{name}").wait()

    def delete_if_empty(self) -> None:
        if self._path and not self.names():
            with suppress(OSError):
                self._send(sftp.CMD_RMDIR, self._path).wait()
