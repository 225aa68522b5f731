"""An SFTP server on loopback that serves one directory to one user, for the real paramiko."""

import os
import threading
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from socketserver import BaseRequestHandler, ThreadingTCPServer
from urllib.parse import quote

import paramiko
from paramiko import SFTPAttributes, sftp

from raftkv.net.loopback import HOST

USER = "backup@example"
PASSWORD = "p@ss/w:rd?#% hunter2"


class SftpServer(ThreadingTCPServer):
    """It accepts `PASSWORD`, or `client_key` if set. A write fails if it begins beyond `max_file_bytes`."""

    daemon_threads = True

    def __init__(self, root):
        super().__init__((HOST, 0), _Connection)
        self.root, self.host_key = root, paramiko.ECDSAKey.generate()
        self.client_key, self.max_file_bytes, self.connections = None, float("inf"), set()
        self.further_host_keys, self.passwords = [], []
        self.max_read_bytes, self.reads = float("inf"), 0
        self.allows_one_attempt = False
        """Whether it hangs up at a connection's second attempt to log in, as Go's servers do with paramiko."""
        self.denied = ()
        """The beginnings of the paths that are another account's."""
        self.offers_fsync, self.synced_sizes = False, []
        self.status_for = lambda command: None
        """Called with the name of each request. If it returns a status, that is the reply."""

    def make_known(self, *keys, marker=""):
        """Replace the clients' known_hosts file with `keys` for this server."""
        file = self.root.parent / ".ssh/known_hosts"
        file.parent.mkdir(exist_ok=True)
        host = f"[{HOST}]:{self.server_address[1]}"
        file.write_text("".join(f"{marker} {host} {key.get_name()} {key.get_base64()}\n" for key in keys))

    def url(self, path, password=PASSWORD):
        """Return the URL of `path`, which begins with a slash."""
        login = ":".join(quote(part, safe="") for part in (USER, password) if part)
        return f"sftp://{login}@{HOST}:{self.server_address[1]}{quote(path)}"


class _Connection(BaseRequestHandler, paramiko.ServerInterface):
    has_attempted = False

    def handle(self):
        self.server.connections.add(self)
        with paramiko.Transport(self.request) as transport:
            for key in (self.server.host_key, *self.server.further_host_keys):
                transport.add_server_key(key)
            transport.set_subsystem_handler("sftp", _Subsystem, _Files)
            transport.start_server(threading.Event(), self)
            transport.join()
        self.server.connections.remove(self)

    def _note_attempt(self):
        if self.has_attempted and self.server.allows_one_attempt:
            raise EOFError
        self.has_attempted = True

    def check_auth_password(self, user, password):
        self._note_attempt()
        self.server.passwords.append(password)
        return paramiko.AUTH_SUCCESSFUL if (user, password) == (USER, PASSWORD) else paramiko.AUTH_FAILED

    def check_auth_publickey(self, user, key):
        self._note_attempt()
        return paramiko.AUTH_SUCCESSFUL if (user, key) == (USER, self.server.client_key) else paramiko.AUTH_FAILED

    def check_channel_request(self, kind, number):
        return paramiko.OPEN_SUCCEEDED


class _Subsystem(paramiko.SFTPServer):
    def _send_packet(self, kind, packet):
        if kind == sftp.CMD_VERSION:
            self.server.owner.status_for("init")
            if self.server.owner.offers_fsync:
                packet.add("fsync@openssh.com", "1")
        super()._send_packet(kind, packet)

    def _process(self, kind, number, message):
        if (status := self.server.owner.status_for(sftp.CMD_NAMES[kind])) is not None:
            self._send_status(number, status)
        elif kind == sftp.CMD_EXTENDED:
            assert message.get_text() == "fsync@openssh.com"
            self.server.owner.synced_sizes.append(self.file_table[message.get_binary()].writefile.tell())
            self._send_status(number, paramiko.SFTP_OK)
        else:
            super()._process(kind, number, message)


def _request(method):
    """Pass `method` the local path, and turn its result or error into a reply."""

    @wraps(method)
    def serve(files, path, *arguments):
        if path.startswith(files.owner.denied):
            return paramiko.SFTP_PERMISSION_DENIED
        try:
            result = method(files, Path(files.owner.root, path.lstrip("/")), *arguments)
        except OSError as error:
            return paramiko.SFTPServer.convert_errno(error.errno)
        return paramiko.SFTP_OK if result is None else result

    return serve


class _Files(paramiko.SFTPServerInterface):
    def __init__(self, connection):
        self.owner = connection.server

    stat = _request(lambda files, path: SFTPAttributes.from_stat(path.stat()))
    mkdir = _request(lambda files, path, attributes: path.mkdir(attributes.st_mode))
    rmdir = _request(lambda files, path: path.rmdir())
    remove = _request(lambda files, path: path.unlink())

    @_request
    def list_folder(self, path):
        return [SFTPAttributes.from_stat(entry.lstat(), entry.name) for entry in path.iterdir()]

    @_request
    def open(self, path, flags, attributes):
        handle = _File(flags)
        handle.max_bytes = self.owner.max_file_bytes
        handle.owner = self.owner
        if flags & os.O_CREAT:
            path.touch(attributes.st_mode or 0o666)
        handle.readfile = handle.writefile = path.open("wb" if flags & os.O_WRONLY else "rb")
        return handle


class _File(paramiko.SFTPHandle):
    def read(self, offset, length):
        self.owner.reads += 1
        return super().read(offset, min(length, self.owner.max_read_bytes))

    def write(self, offset, data):
        return paramiko.SFTP_FAILURE if offset > self.max_bytes else super().write(offset, data)


@contextmanager
def serving_sftp(directory, monkeypatch):
    """Serve `directory`/server. Clients get `directory` as their home, and so offer no real key."""
    monkeypatch.setenv("HOME", str(directory))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (directory / "server").mkdir()
    with SftpServer(directory / "server") as server:
        server.make_known(server.host_key)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
