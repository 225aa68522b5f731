"""The main loop of `raftkv cluster start`: it relays the nodes' logs, reports their exits and serves requests.

A node that dies stays down until `raftkv cluster restart` asks for it, so that a failure can be observed.
"""

import queue
import re
import shlex
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from types import FrameType
from typing import Final

import click
import msgspec

from raftkv.admin.cluster import Admin
from raftkv.client.direct import Unreachable
from raftkv.errors import InvalidSettings, RaftkvError, ReplyError, Unavailable
from raftkv_cli.devcluster.processes import STOP_SECONDS, NodeProcess, Nodes, NodeSpec
from raftkv_cli.devcluster.registry import (
    REVIVE_REQUEST,
    STOP_REQUEST,
    cluster_command,
    is_running,
    running_node,
    take_restart_request,
    write_state,
)
from raftkv_cli.polling import Result

_POLL_S: Final = 0.2
_ROUTINE_LINE: Final = re.compile(
    rb'\S+ \[(debug|info) *\]|\{.*"level": "(debug|info)"|.*\b(peer_unreachable|group_unreachable|cluster_not_found)\b'
    rb"|.*(as is expected during a split|not_admitted.*another membership change)"
)
"""Peers are unreachable at every start, and the supervisor reports their exits itself. Standbys join one at a time."""

Event = tuple[str, bytes | None]
"""A node name and a line of its log, or None once the node has exited. An empty name is a request to stop."""


@contextmanager
def stop_requested() -> Iterator[queue.SimpleQueue[Event]]:
    """Yield an event queue. While it is open, SIGINT and SIGTERM queue a stop request instead of ending the process."""
    events: queue.SimpleQueue[Event] = queue.SimpleQueue()

    def request(number: int, frame: FrameType | None) -> None:
        events.put(("", None))

    before = {number: signal.signal(number, request) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield events
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class Supervisor:
    """Runs `nodes` under `data_dir`. The caller holds the cluster's lock.

    Without `show_logs`, each log goes to a file, and only its warnings and errors are printed.
    """

    def __init__(self, nodes: Nodes, events: queue.SimpleQueue[Event], data_dir: Path, *, show_logs: bool) -> None:
        self._nodes = nodes
        self._events = events
        self._data_dir = data_dir
        self._show_logs = show_logs
        self._ended: set[str] = set()
        self._removed: set[str] = set()
        self._prepared: Callable[[], None] | RaftkvError | None = None

    def start(self) -> None:
        """Start all nodes."""
        for stale in (STOP_REQUEST, REVIVE_REQUEST):
            (self._data_dir / stale).unlink(missing_ok=True)
        for spec in self._nodes.specs:
            self._start(spec.name)

    def prepare(self, work: Callable[[], Result], then: Callable[[Result], None]) -> None:
        """Do `work` in a thread. `run` passes its result to `then`, or stops the nodes if it fails."""

        def attempt() -> None:
            try:
                self._prepared = partial(then, work())
            except RaftkvError as error:
                self._prepared = error

        threading.Thread(target=attempt, daemon=True).start()

    def run(self) -> int:
        """Run until a stop is requested or no node is left. Return the exit code."""
        while len(self._ended) < len(self._nodes.specs):
            if (self._data_dir / STOP_REQUEST).exists():
                return self._stop()
            if (self._data_dir / REVIVE_REQUEST).exists():
                self._revive()
            if (prepared := self._prepared) is not None:
                self._prepared = None
                if isinstance(prepared, RaftkvError):
                    echo(f"the cluster could not be set up: {prepared}", err=True)
                    return self._stop() or 1
                prepared()
            try:
                name, line = self._events.get(timeout=_POLL_S)
            except queue.Empty:
                continue
            if not name:
                return self._stop()
            if line is not None:
                echo(f"{name} | {line.decode(errors='replace').rstrip()}")
            elif take_restart_request(self._data_dir, name, self._nodes.running[name].pid):
                self._restart(name)
            else:
                self._ended.add(name)
                self._report_end(name)
        echo("no node is left")
        return 1

    def _start(self, name: str) -> None:
        threading.Thread(target=self._relay, args=(self._nodes.start_piped(name),), daemon=True).start()

    def _relay(self, process: NodeProcess) -> None:
        """Queue the lines of `process` that are to be printed, followed by None when it exits."""
        name = process.spec.name
        for line in process.lines:
            if not self._show_logs:
                with suppress(OSError), self._nodes.log_path(name).open("ab") as log:
                    log.write(line)
            if self._show_logs or not _ROUTINE_LINE.match(line):
                self._events.put((name, line))
        self._events.put((name, None))

    def _restart(self, name: str) -> None:
        self._nodes.running[name].wait(STOP_SECONDS)
        self._start(name)
        self._ended.discard(name)
        try:
            write_state(self._data_dir, self._nodes)
        except OSError as error:  # a full disk, for example, is no reason to stop the nodes
            echo(f"could not record the restart of {name} in {self._data_dir}: {error}", err=True)

    def _revive(self) -> None:
        """Start the members that are down and were not started by hand, then delete the request to confirm it."""
        if any(one.exit_code is not None and name not in self._ended for name, one in self._nodes.running.items()):
            return  # that exit is still in the queue
        for name in sorted(self._ended - self._removed):
            if not is_running(self._data_dir / name):
                self._restart(name)
        (self._data_dir / REVIVE_REQUEST).unlink(missing_ok=True)

    def _stop(self) -> int:
        """Stop the nodes while printing their remaining output. Return 0 if all exited cleanly, otherwise 1."""
        echo("stopping")
        if self._show_logs:
            threading.Thread(target=self._print_rest, daemon=True).start()
        codes = self._nodes.stop()
        for name, code in codes.items():
            if code:
                echo(f"{name} had to be killed" if code < 0 else f"{name} ended with exit code {code}", err=True)
        return 1 if any(codes.values()) else 0

    def _print_rest(self) -> None:
        while True:
            name, line = self._events.get()
            if line is not None:
                echo(f"{name} | {line.decode(errors='replace').rstrip()}")

    def _report_end(self, name: str) -> None:
        process = self._nodes.running[name]
        code = process.wait(5.0)
        how = f"was killed by signal {-code}" if code < 0 else f"ended with exit code {code}"
        ended = f"{name} (pid {process.pid}) {how}"
        if code == 0 and (leader := _leader_without(self._nodes, name)) is not None:
            self._removed.add(name)
            joining = self._by_hand(msgspec.structs.replace(process.spec, joins=leader))
            advice = f"To rejoin, empty {process.spec.data_dir} and run: {joining}"
            echo(f"{ended}: it is no longer a member of the cluster. {advice}", err=True)
        elif self._show_logs or len(self._ended) < len(self._nodes.specs):
            again = self._by_hand(process.spec) if self._show_logs else cluster_command("restart", self._data_dir)
            echo(f"{ended}; the other nodes keep running. To start it again: {again}", err=True)
        else:
            echo(ended, err=True)

    def _by_hand(self, spec: NodeSpec) -> str:
        """Return a command line that runs the node whatever modules the working directory holds."""
        python, *arguments = spec.command(self._nodes.specs)
        variables = "".join(f'{name}="${{{name}:?}}" ' for name in spec.variables)  # the shell fails if one is unset
        return variables + shlex.join([python, "-P", *arguments])


def echo(text: str, *, err: bool = False) -> None:
    """Print `text` and ignore write errors: a full disk or a closed pipe must not disturb the nodes or their
    shutdown."""
    encoding = (sys.stderr if err else sys.stdout).encoding or "utf-8"
    with suppress(OSError):
        click.echo(text.encode(encoding, "replace").decode(encoding), err=err)


def _leader_without(nodes: Nodes, name: str) -> str | None:
    """Return the leader's peer address if there is a leader and it does not list `name` as a member."""
    others = [spec.client for spec in nodes.specs if spec.name != name and spec.group == nodes.spec(name).group]
    if not others:
        return None
    try:
        seen = Admin(running_node(nodes.spec(name), 0).with_login(",".join(others))).leader_status()
    except Unavailable, Unreachable, ReplyError, InvalidSettings:
        return None
    peers = [node.peer for group in (seen.shards.groups if seen.shards else ()) for node in group.nodes]
    return (
        None
        if nodes.spec(name).peer in peers or any(node.name == name for node in seen.nodes)
        else seen.node(seen.leader or "").peer
    )
