"""The nodes that `raftkv cluster start` runs: a file tells other commands of them, and another asks for one to be started again.

Whoever wants a node started again writes the id of its process beside its data, then asks that process to stop. `cluster start` looks
there when a process ends, so it needs no signal, port or connection of its own, and a request that came to nothing means nothing for a
later process.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
from msgspec import Struct

from raftkv.errors import DirectoryInUse, InvalidSettings, Unavailable
from raftkv.storage.disk import OsDisk
from raftkv.storage.wal.wal import LOCK_PATH
from raftkv_cli.devcluster.processes import Nodes, NodeSpec

STATE_FILE = "cluster.json"
START_LOCK = "cluster.lock"


class RunningNode(Struct, frozen=True):
    """A row of the state file: a node and its process."""

    name: str
    pid: int
    client: str
    peer: str
    admin: str


def write_state(data_dir: Path, nodes: Nodes) -> None:
    """Tell which nodes run."""
    rows = [
        RunningNode(spec.name, nodes.running[spec.name].pid, spec.client, spec.peer, spec.admin)
        for spec in nodes.specs
    ]  # fmt: skip
    fresh = data_dir / f"{STATE_FILE}.new"
    fresh.write_bytes(msgspec.json.encode(rows))
    fresh.replace(data_dir / STATE_FILE)


def read_state(data_dir: Path) -> list[RunningNode]:
    """The nodes that run below `data_dir`, or ran last.

    Raises:
        InvalidSettings: there is no list of them.
    """
    path = data_dir / STATE_FILE
    try:
        return msgspec.json.decode(path.read_bytes(), type=list[RunningNode])
    except FileNotFoundError as error:
        raise InvalidSettings(
            f"{path} does not exist: no cluster was started there; --data-dir says where to look"
        ) from error
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidSettings(f"{path} cannot be read as the list of a cluster's nodes: {error}") from error


def check_goes_on(data_dir: Path, specs: list[NodeSpec]) -> None:
    """Refuse nodes that would not be the cluster that there is below `data_dir`: its members know each other by number and port.

    Raises:
        InvalidSettings: the message says with which settings that cluster goes on, or that there is a node and no cluster.
    """
    if (data_dir / LOCK_PATH).exists():
        raise InvalidSettings(
            f"{data_dir} is the data directory of a node, which `raftkv node` runs: name another one for a cluster"
        )
    try:
        before = read_state(data_dir)
    except InvalidSettings:  # no cluster was started there, as far as anybody knows
        before = []
    if not before:
        return
    if len(before) != len(specs):
        raise InvalidSettings(
            f"{data_dir} holds a cluster of {len(before)} nodes: say --nodes {len(before)}. Others can join it while it runs, with "
            f"`raftkv node --join {before[0].peer}`"
        )
    if [node.peer for node in before] != [spec.peer for spec in specs]:
        port = before[0].client.rpartition(":")[2]
        raise InvalidSettings(
            f"{data_dir} holds a cluster whose nodes know each other by their ports: say --base-port {port}, or another --data-dir for "
            "another cluster"
        )


def check_free(data_dir: Path, specs: list[NodeSpec]) -> None:
    """Refuse to start nodes of which one runs already, whoever has started it.

    Raises:
        InvalidSettings: the message says which.
    """
    running = [spec.name for spec in specs if _is_open(Path(spec.data_dir))]
    if len(running) == len(specs):
        raise InvalidSettings(_runs_already(data_dir))
    if running:
        raise InvalidSettings(
            f"{', '.join(running)} still runs: if it was started by hand, stop it, and it is started with the others"
        )


@contextmanager
def held(data_dir: Path) -> Iterator[None]:
    """Keeps everybody else who starts the cluster below `data_dir` out, also one who found it free at the same moment.

    Raises:
        InvalidSettings: somebody else has come first.
    """
    try:
        lock = OsDisk(data_dir).lock(START_LOCK)
    except DirectoryInUse as error:
        raise InvalidSettings(_runs_already(data_dir)) from error
    try:
        yield
    finally:
        lock.release()


def _runs_already(data_dir: Path) -> str:
    return f"the cluster runs already: `raftkv cluster ps --data-dir {data_dir}` shows its processes"


def _is_open(directory: Path) -> bool:
    """Whether a node has its data there open."""
    if not (directory / LOCK_PATH).exists():
        return False
    try:
        OsDisk(directory).lock(LOCK_PATH).release()
    except DirectoryInUse:
        return True
    return False


def ask_to_restart(data_dir: Path, name: str, pid: int) -> None:
    """Have the process `pid`, which must be that of the node `name`, stop in order, and `cluster start` start the node again.

    Raises:
        Unavailable: the process is gone.
    """
    _request(data_dir, name).write_text(str(pid))
    try:
        os.kill(pid, signal.SIGTERM)
    except ProcessLookupError as error:
        raise Unavailable(f"{name} does not run any more") from error


def is_to_restart(data_dir: Path, name: str, pid: int) -> bool:
    """Whether the process `pid` of the node `name`, which has ended, was to be followed by another. It is asked once."""
    request = _request(data_dir, name)
    try:
        text = request.read_text()
        request.unlink()
    except (FileNotFoundError, UnicodeDecodeError):
        return False
    return text == str(pid)


def _request(data_dir: Path, name: str) -> Path:
    return data_dir / f"{name}.restart"
