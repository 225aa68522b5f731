"""SeaweedFS and OpenSSH on loopback, as destinations of backups. A test is skipped if its server is not installed."""

import getpass
import json
import os
import shutil
import signal
import socket
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from raftkv.net.loopback import HOST, Ports
from tests.backup.s3_server import use_only
from tests.waiting import run_program, wait_until


class Store:
    """A server that holds `url`. It keeps its data and its port when it is started again."""

    def __init__(self, url, command, port, directory):
        self.url = url
        self._command, self._port, self._directory = command, port, directory
        self._process = None

    def start(self):
        with (self._directory / "server.log").open("ab") as log:
            self._process = subprocess.Popen(self._command, cwd=self._directory, stdout=log, stderr=log)
        wait_until("the store to listen", self._is_listening)

    def _is_listening(self):
        assert self._process.poll() is None, (self._directory / "server.log").read_text()
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self._port)) == 0

    def kill(self):
        """Kill the server and the processes that serve its connections."""
        if self._process is not None and self._process.poll() is None:
            for pid in list(_process_tree(self._process.pid)):
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            self._process.wait()


def _process_tree(pid):
    yield pid
    with suppress(OSError):  # it has ended
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            yield from _process_tree(int(child))


def _program(name):
    return shutil.which(name) or pytest.skip(f"{name} is not installed")


def seaweedfs(directory, monkeypatch, stack):
    """The nodes get the identity of the backup guide."""
    s3fs = pytest.importorskip("s3fs")
    rights = {"admin": ["Admin"], "test": ["List:backups", "Read:backups", "Write:backups"]}
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": name}], "actions": actions}
        for name, actions in rights.items()
    ]
    (directory / "s3.json").write_text(json.dumps({"identities": identities}))
    command = [_program("weed"), "server", "-dir=.", f"-ip={HOST}", f"-ip.bind={HOST}", "-s3", "-s3.config=s3.json"]
    command += ["-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=40", "-s3.port.iceberg=0"]
    command += ["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]
    ports = Ports.free(4)
    for part, http, grpc in zip(("s3", "master", "volume", "filer"), ports.client, ports.peer, strict=True):
        command += [f"-{part}.port={http}", f"-{part}.port.grpc={grpc}"]
    use_only(ports.client[0], monkeypatch)
    store = Store("s3://backups/raftkv", command, ports.client[0], directory)
    stack.callback(store.kill)
    store.start()
    admin = s3fs.S3FileSystem(key="admin", secret="admin", endpoint_url=os.environ["AWS_ENDPOINT_URL"])
    admin.call_s3("create_bucket", Bucket="backups")
    for _ in range(20):  # one of a new server's first writes can take longer than a stopping node waits
        admin.pipe_file("backups/warm-up", bytes(500))
    return store


def openssh(directory, monkeypatch, stack):
    """The nodes get a home directory with a key, and know the server's."""
    pytest.importorskip("paramiko")
    sshd, port, keys = _program("sshd"), Ports.free(1).client[0], directory / ".ssh"
    if os.geteuid() == 0 and not os.path.isdir("/run/sshd"):
        pytest.skip("as root, sshd needs the directory /run/sshd")
    keys.mkdir()
    for name in ("host", "id_ed25519"):
        run_program(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", keys / name])
    (keys / "known_hosts").write_text(f"[{HOST}]:{port} {(keys / 'host.pub').read_text()}")
    (keys / "sshd_config").write_text(
        f"ListenAddress {HOST}:{port}\nHostKey {keys}/host\nAuthorizedKeysFile {keys}/id_ed25519.pub\n"
        "AuthenticationMethods publickey\nStrictModes no\nPidFile none\nDisableForwarding yes\n"
        "Subsystem sftp internal-sftp\nForceCommand internal-sftp\n"
    )
    monkeypatch.setenv("HOME", str(directory))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (directory / "backups").mkdir()
    url = f"sftp://{getpass.getuser()}@{HOST}:{port}{directory}/backups"
    store = Store(url, [sshd, "-D", "-e", "-f", keys / "sshd_config"], port, directory)
    stack.callback(store.kill)
    store.start()
    return store
