"""One machine: its addresses, its settings, its data directory and its process."""

import http.client
import json
import shutil
import signal
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import msgspec

from raftkv.admin.cluster import Admin
from raftkv.codec.status import ClusterStatus
from raftkv.errors import RaftkvError
from raftkv_cli.devcluster.processes import Ports
from tests.waiting import DEADLINE_SECONDS, wait_until

ELECTION_TIMEOUT_MS = 500


@dataclass
class Copy:
    """What the operator knows of one data directory.

    Attributes:
        ours: It has data of the operator's cluster, and not of a second one.
        committed: The highest commit index that it has reported.
        admitted: The cluster has accepted it as the member of its name.
        removed: It was removed, and has not been added since.
        may_stop: It may have been removed at some time, and may learn of that even after it is added again.
        is_old: It was put back from a copy, and has not caught up.
        is_apart: It was put back from a copy, and what it reports may be of a history of its own.
    """

    ours: bool = False
    committed: int = 0
    admitted: bool = False
    removed: bool = False
    may_stop: bool = False
    is_old: bool = False
    is_apart: bool = False

    @property
    def counts(self):
        return self.admitted and not self.is_old


class Host:
    """A machine that runs `raftkv node`, or with the trait "embedded" a program.

    Such a program may also be "ephemeral", or "portless", which means without a client port.
    """

    def __init__(self, label, traits, shell, installation, machine):
        self.label, self.traits, self.shell, self.installation = label, set(traits), shell, installation
        self.machine, ports = machine, Ports.free(1)
        self.client, self.peer, self.admin = (
            f"{machine.address}:{port}" for (port,) in (ports.client, ports.peer, ports.admin)
        )
        self.name, self.settings, self.copy = label, {}, Copy()
        self.directory, self.log = shell.directory / label, shell.directory / f"{label}.log"
        self.process, self.status, self.has_joined = None, None, False
        self.warnings = []
        """The warnings and errors of the latest process."""
        self.known_members = frozenset()
        """The members in the latest status."""
        self._log_offset = 0

    @property
    def has_disk(self):
        return "ephemeral" not in self.traits

    @property
    def has_port(self):
        return "portless" not in self.traits

    @property
    def leader(self):
        """The leader in the latest status."""
        return self.status and self.status.leader

    def start(self, *, restored=False, trust_copy=None):
        if self.process is None:
            self.read_log()
            self.warnings, self.has_joined = [], "join" in self.settings
            self.machine.set_connected(True)
            once = {"restored": restored, "trust_copy": trust_copy}
            command = self._command({key: value for key, value in once.items() if value})
            self.process = self.shell.start(self.label, self.installation, command, self.log, self.machine.namespace)

    def _command(self, once):
        settings = {
            "name": self.name,
            "data_dir": str(self.directory) if self.has_disk else None,
            "client": self.client if self.has_port else None,
            "peer": self.peer,
            "admin": self.admin,
            "election_timeout_ms": ELECTION_TIMEOUT_MS,
            **({"insecure": True} if self.machine.namespace else {}),
            **self.settings,
            **once,
        }
        if "embedded" in self.traits:
            return ["embedded", json.dumps(settings)]
        flags = [f"--{key.replace('_', '-')}" + f"={value}" * (value is not True) for key, value in settings.items()]
        return ["raftkv", "node", *flags, "--log-format=json"]

    def stop(self, number=signal.SIGTERM):
        if self.process is not None:
            self.shell.record(f"kill -{number.name[3:]} ${self.label}; wait ${self.label}")
            self.process.send_signal(number)
            self.process.wait(DEADLINE_SECONDS)
            self.ended()
            self.machine.set_connected(number != signal.SIGKILL)  # as after a power failure

    @contextmanager
    def paused(self):
        """Keep the process, if there is one, from changing its files."""
        if self.process is None:
            yield
            return
        self.shell.record(f"kill -STOP ${self.label}")
        self.process.send_signal(signal.SIGSTOP)
        try:
            stat = Path(f"/proc/{self.process.pid}/stat")
            wait_until(f"{self.label} is paused", lambda: stat.read_text().rpartition(") ")[2][0] in "TZ")
            yield
        finally:
            self.shell.record(f"kill -CONT ${self.label}")
            self.process.send_signal(signal.SIGCONT)

    def ended(self):
        self.process, self.status = None, None
        if not self.has_disk:
            self.copy = Copy()

    def wipe(self):
        self.stop(signal.SIGKILL)
        self.read_log()
        self.copy, self.warnings = Copy(), []
        if self.directory.exists():
            self.shell.record(f"rm -r {self.directory}")
            shutil.rmtree(self.directory)

    def read_log(self):
        """Return the warnings and errors since the last call."""
        data = self.log.read_bytes()[self._log_offset :] if self.log.exists() else b""
        data = data[: data.rfind(b"\n") + 1]
        self._log_offset += len(data)
        events = [json.loads(line) for line in data.splitlines() if line.startswith(b"{")]
        texts = [f"{one['event']}: {one.get('reason', '')}" for one in events if one["level"] != "info"]
        self.warnings += texts
        return texts

    def get(self, path):
        """Return the status code and the body from the HTTP port. The code is 0 if there is no answer."""
        connection = http.client.HTTPConnection(self.admin, timeout=DEADLINE_SECONDS)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", path)
            with connection.getresponse() as response:
                return response.status, response.read().decode().strip()
        return 0, ""

    def read_status(self):
        code, body = self.get("/status")
        return msgspec.json.decode(body, type=ClusterStatus) if code == 200 else None

    def reports(self):
        """Return what an operator is shown at this node, by source."""
        return {"/readyz": self.get("/readyz")[1]} | (self._diagnosis() if self.has_port and self.status else {})

    def _diagnosis(self):
        return {name: self.shell.query("raftkv", name, "--server", self.client).text for name in ("status", "doctor")}

    def write(self, key):
        """Add `key` to a replicated set. Return the whole set, or None if the write was not acknowledged."""
        self.shell.record(f"echo SADD keys {key} | raftkv shell --server {self.client}")
        with suppress(RaftkvError):
            Admin(self.client).ask("SADD", "keys", key)
            return {key.decode() for key in Admin(self.client).ask("SMEMBERS", "keys")}
        return None


class SyncObjHost(Host):
    """A machine that runs a `SyncObj`. Its partners are the nodes in the setting "cluster" or "join"."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.name = self.peer.replace(":", "-")
        self.directory = self.directory.with_suffix(".raftkv")

    def _command(self, once):
        listed = self.settings.get("cluster") or self.settings["join"]
        arguments = {
            "own": self.peer,
            "others": sorted({member.rpartition("=")[2] for member in listed.split(",")} - {self.peer}),
            "admin": self.admin,
            "clientAddress": self.client,
            "journalFile": str(self.directory.with_suffix("")),
            "initialClusterState": self.settings.get("initial_cluster_state", "new"),
            **{"trustCopy" if key == "trust_copy" else key: value for key, value in once.items()},
        }
        return ["syncobj", json.dumps(arguments)]

    def read_status(self):
        with suppress(RaftkvError):
            return Admin(self.client).status()
        return None

    def reports(self):
        return self._diagnosis() if self.status else {}

    def write(self, key):
        self.shell.record(f"curl http://{self.admin}/{key}")
        code, body = self.get(f"/{key}")
        return set(body.split()) if code == 200 else None
