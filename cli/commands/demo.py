"""`raftkv demo`: three local nodes lose their leader and a state store under load, but no acknowledged write. Then a
FLUSHALL is undone. A worker is killed, and its task finishes elsewhere, once. Last, every node loses its directory, and
the data comes back from the continuous backup.

Every figure shown is measured in the run. The exit code is 0 only if all checks pass.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, field
from pathlib import Path

import click
import msgspec
from rich.console import Console
from rich.table import Table

from raftkv.admin.cluster import Admin
from raftkv.admin.history.fetch import spooled
from raftkv.admin.history.outcomes import Outcomes
from raftkv.admin.history.plan import carry_out, fetch_plan
from raftkv.backup.history.protocol import ListWrites, Place, PlanUndo, Write
from raftkv.client import Client
from raftkv.client.direct import DirectConnection, Unreachable
from raftkv.codec.status import ClusterStatus
from raftkv.errors import BackupError, RaftkvError, ReplyError
from raftkv.storage.state.binding import require_rocksdb
from raftkv.tasks import Tasks
from raftkv_cli.config.options import PREFIX
from raftkv_cli.devcluster import demo_worker
from raftkv_cli.devcluster.processes import Nodes, Ports, plan
from raftkv_cli.devcluster.writers import Writers
from raftkv_cli.output import json_option, print_json
from raftkv_cli.polling import WaitTimeout, wait_until
from raftkv_cli.reporter import TerminalReporter

WRITERS = 6
LOAD_SECONDS = 2.0
STEP_SECONDS = 60.0
"""The demo fails if a single step takes longer than this."""
COMPACT_ENTRIES = 200
"""Small enough that the log is compacted during the run, so that a node without state needs a snapshot."""
NODE_OPTIONS = ("--compact-entries", str(COMPACT_ENTRIES), "--log-format", "json")
VERIFY_BATCH = 500
LAST_KEY = "demo:last"


@dataclass(frozen=True)
class Finding:
    """One row of the results table."""

    what: str
    result: str
    ok: bool


@dataclass
class Demo:
    """The state of a running demo: its nodes and the results so far."""

    nodes: Nodes
    backups: Path
    quiet: bool
    findings: list[Finding] = field(default_factory=list)

    @property
    def servers(self) -> str:
        """The client addresses of the running nodes."""
        running = [name for name, process in self.nodes.running.items() if process.exit_code is None]
        return ",".join(self.nodes.spec(name).client for name in running)

    def client(self) -> Client[bytes]:
        """Return a new client of the running nodes."""
        return Client(f"raftkv://{self.servers}", timeout=STEP_SECONDS)

    def announce(self, text: str) -> None:
        """Print a progress message, unless quiet."""
        if not self.quiet:
            click.echo(text)

    def found(self, what: str, result: str, ok: bool) -> None:
        """Record and print a result."""
        self.findings.append(Finding(what, result, ok))
        self.announce(f"  {what}: {result}")


@click.command()
@json_option
def demo(as_json: bool) -> None:
    """Show a local cluster surviving failures under load.

    Starts three nodes in a temporary directory, kills the leader, deletes a follower's state store, and verifies every
    acknowledged write. Then sends FLUSHALL and puts every key back. Kills a worker in the middle of a task, which
    another worker finishes. Last, deletes every node's directory, and restores the data from the continuous backup.
    Takes less than a minute. Exits with 1 if a check fails.
    """
    require_rocksdb()
    directory = Path(tempfile.mkdtemp(prefix="raftkv-demo-"))
    backups = directory / "backups"
    nodes = Nodes(plan(directory, Ports.free(3), (*NODE_OPTIONS, "--backup-to", str(backups), "--backup-log-ms", "1s")))
    state = Demo(nodes, backups, quiet=as_json)
    began = time.monotonic()
    try:
        with nodes:
            run_demo(state)
    except (WaitTimeout, TimeoutError, subprocess.TimeoutExpired, Unreachable, RaftkvError) as error:
        state.found("the demonstration", f"did not finish: {error}", False)
    except KeyboardInterrupt:
        shutil.rmtree(directory)
        raise
    ok = all(finding.ok for finding in state.findings)
    if as_json:
        print_json({"ok": ok, "seconds": round(time.monotonic() - began, 1), "findings": state.findings})
    else:
        _print_findings(state.findings, ok, time.monotonic() - began)
    if ok:
        shutil.rmtree(directory)
    else:
        click.echo(f"the nodes' data and logs are kept in {directory}", err=True)
    sys.exit(0 if ok else 1)


def run_demo(state: Demo) -> None:
    """Run all steps, then stop the nodes gracefully."""
    state.announce("three nodes start in a temporary directory")
    for spec in state.nodes.specs:
        state.nodes.start(spec.name)
    leader = _wait_for_leader(state, but_not=None)
    state.announce(f"  {leader} is the leader")
    addresses = [spec.client for spec in state.nodes.specs]
    with Writers(addresses, WRITERS) as writers:
        _run_load(state, writers)
        _kill_leader(state, writers, leader)
        _run_load(state, writers)
        _restart_killed_node(state, writers, leader)
        _delete_state_store(state, writers)
        _run_load(state, writers)
    state.found("writers that gave up", "; ".join(writers.failures()) or "none", not writers.failures())
    _check_every_write(state, writers)
    _undo_flushall(state, writers)
    _kill_worker(state)
    _lose_all_directories(state, writers)
    codes = state.nodes.stop()
    ended = ", ".join(f"{name} exit code {code}" for name, code in codes.items())
    state.found("nodes asked to stop", ended, not any(codes.values()))


def _status(state: Demo) -> ClusterStatus | None:
    """Return the cluster status, or None if no node answers."""
    try:
        return Admin(state.servers).status(timeout_s=5.0)
    except Unreachable, ReplyError:
        return None


def _wait_for_leader(state: Demo, but_not: str | None) -> str:
    def probe() -> str | None:
        status = _status(state)
        return status.leader if status is not None and status.leader != but_not else None

    return wait_until("a leader", probe, STEP_SECONDS)


def _run_load(state: Demo, writers: Writers) -> None:
    """Let the writers run for `LOAD_SECONDS`, or until one of them fails."""
    began, before = time.monotonic(), writers.count()
    while time.monotonic() < began + LOAD_SECONDS and not writers.failures():
        time.sleep(0.05)
    rate = (writers.count() - before) / (time.monotonic() - began)
    state.announce(f"{WRITERS} clients write, each with one request in flight: {rate:,.0f} acknowledged writes/s")


def _kill_leader(state: Demo, writers: Writers, leader: str) -> None:
    state.announce(f"{leader}, the leader, is killed with SIGKILL while the clients write")
    killed = time.monotonic()
    state.nodes.running[leader].kill()
    successor = _wait_for_leader(state, but_not=leader)
    count = writers.count()
    wait_until(
        "writes to be acknowledged by the new leader", lambda: writers.count() > count + 10 * WRITERS, STEP_SECONDS
    )
    gap = f"longest time without an acknowledged write {writers.longest_gap_ms(killed):.0f} ms"
    state.found("leader killed", f"{successor} replaced {leader} as leader; {gap}", True)


def _restart_killed_node(state: Demo, writers: Writers, name: str) -> None:
    state.announce(f"{name} is started again while the clients write")
    before = time.monotonic()
    state.nodes.start(name)
    _wait_until_near(state, name)
    seconds = time.monotonic() - before
    with writers.paused():
        index, digest = _wait_for_equal_digests(state)
    state.found(
        "dead node restarted",
        f"{name} caught up in {seconds:.1f} s; all three hold digest {digest[:16]} at {index}",
        True,
    )


def _wait_for_compaction(state: Demo) -> None:
    """Wait until no node has the whole log. On a slow machine, the clients need longer to write that many entries."""

    def is_compacted(name: str) -> bool:
        log = state.nodes.log_path(name)
        return any(_first_event(log, event) for event in ("log_compacted", "snapshot_installed"))

    wait_until("the logs to be compacted", lambda: all(map(is_compacted, state.nodes.running)), STEP_SECONDS)


def _delete_state_store(state: Demo, writers: Writers) -> None:
    _wait_for_compaction(state)
    status = wait_until("the status", lambda: _status(state), STEP_SECONDS)
    name = next(spec.name for spec in state.nodes.specs if spec.name != status.leader)
    state.announce(f"{name}, a follower, is killed and its state store deleted while the clients write")
    state.nodes.running[name].kill()
    shutil.rmtree(Path(state.nodes.spec(name).data_dir) / "state")
    log = state.nodes.log_path(name)
    log_begin = log.stat().st_size
    before = time.monotonic()
    state.nodes.start(name)
    _wait_until_near(state, name)
    seconds = time.monotonic() - before
    with writers.paused():
        index, digest = _wait_for_equal_digests(state)
    installed = _first_event(log, "snapshot_installed", log_begin)
    origin = "the log, not from a snapshot" if installed is None else f"a snapshot at {installed['index']}"
    state.found(
        "state store deleted",
        f"{name} restored in {seconds:.1f} s from {origin}; all three hold digest {digest[:16]} at {index}",
        installed is not None,
    )


def _wait_until_near(state: Demo, name: str) -> None:
    """Wait until the node `name` has nearly caught up, while the writes continue."""

    def near() -> bool:
        status = _status(state)
        if status is None:
            return False
        node = status.node(name)
        current = node.pid == state.nodes.running[name].pid  # not stale data about its previous process
        return current and node.role in ("leader", "follower") and node.lag is not None and node.lag <= 2 * WRITERS

    wait_until(f"{name} to catch up", near, STEP_SECONDS)


def _wait_for_equal_digests(state: Demo) -> tuple[int, str]:
    """Wait until all nodes report the same applied index and digest, and return both."""

    def equal() -> tuple[int, str] | None:
        status = _status(state)
        if status is None:
            return None
        [(index, digest), *others] = {(node.applied, node.digest) for node in status.nodes}
        return (index, digest) if index is not None and digest and not others else None

    return wait_until("equal digests on all nodes", equal, STEP_SECONDS)


def _first_event(log: Path, name: str, begin: int = 0) -> dict[str, object] | None:
    """Return the first event called `name` in the node's log after byte `begin`, or None."""
    with log.open("rb") as file:
        file.seek(begin)
        for line in file:
            try:
                event = msgspec.json.decode(line, type=dict[str, object])
            except msgspec.MsgspecError, UnicodeDecodeError:
                continue
            if event.get("event") == name:
                return event
    return None


def _check_every_write(state: Demo, writers: Writers) -> None:
    count, missing, wrong = _read_back(state, writers)
    retries = sum(writer.retries for writer in writers.writers)
    result = f"{count:,} checked ({retries} retries): {missing} lost, {wrong} wrong"
    state.found("acknowledged writes", result, bool(count) and not missing and not wrong)


def _undo_flushall(state: Demo, writers: Writers) -> None:
    state.announce("a client sends FLUSHALL by mistake; it is found in the history, and the keys are put back")
    admin = Admin(state.servers, TerminalReporter())
    with state.client() as client:
        before = Place(max(node.applied or 0 for node in admin.status().nodes))
        client.flushall()
        left = client.dbsize()
    began = time.monotonic()
    with spooled(admin, ListWrites(before)) as writes:
        [place] = [write.place for write in writes if isinstance(write, Write) and write.command == "FLUSHALL"]
    with fetch_plan(admin, PlanUndo(place, content=True)) as changes:
        carry_out(changes, admin, Outcomes(changes, applied=True))
    seconds = time.monotonic() - began
    count, missing, wrong = _read_back(state, writers)
    result = f"{left} keys were left; `rewind --undo {place}` put {count - missing - wrong:,} of {count:,} back"
    state.found("FLUSHALL undone", f"{result} in {seconds:.1f} s", not (left or missing or wrong))


def _read_back(state: Demo, writers: Writers) -> tuple[int, int, int]:
    """Read every acknowledged write, from all nodes in turn. Return their number, and how many are missing and wrong."""
    expected = list(writers.acknowledged().items())
    missing = wrong = 0
    for start in range(0, len(expected), VERIFY_BATCH):
        part = expected[start : start + VERIFY_BATCH]
        spec = state.nodes.specs[start // VERIFY_BATCH % len(state.nodes.specs)]
        with DirectConnection(spec.client, timeout_s=STEP_SECONDS) as connection:
            answers = connection.pipeline([("GET", key) for key, _ in part])
        missing += sum(answer is None for answer in answers)
        wrong += sum(
            answer is not None and answer != value.encode() for answer, (_, value) in zip(answers, part, strict=True)
        )
    return len(expected), missing, wrong


def _kill_worker(state: Demo) -> None:
    state.announce("a worker starts a task that increments a counter, and is killed with SIGKILL before it commits")
    url, directory = f"raftkv://{state.servers}", state.nodes.log_path(state.nodes.specs[0].name).parent
    with state.client() as client, demo_worker.running_worker(url, directory / "worker1.out") as first:
        task = demo_worker.define(Tasks(client)).enqueue()
        wait_until("the task to start", lambda: task.info().state == "running", STEP_SECONDS)
        with demo_worker.running_worker(url, directory / "worker2.out"):
            time.sleep(demo_worker.TASK_SECONDS / 4)
            first.kill()
            killed = time.monotonic()
            wait_until("the task to restart", lambda: task.info().attempts > 1, STEP_SECONDS)
            seconds = time.monotonic() - killed
            attempt = task.result(STEP_SECONDS)
        commits = int(client.get(demo_worker.COUNTER) or 0)
    state.found(
        "worker killed",
        f"another worker restarted its task after {seconds:.1f} s (lease {demo_worker.LEASE_SECONDS} s) and finished "
        f"attempt {attempt}; the counter is {commits}",
        attempt > 1 and commits == 1,
    )


def _lose_all_directories(state: Demo, writers: Writers) -> None:
    delay_s = _write_and_await_upload(state)
    state.announce(
        f"a last write is in the continuous backup after {delay_s:.1f} s; all nodes are killed, and their directories deleted"
    )
    for spec in state.nodes.specs:
        state.nodes.running[spec.name].kill()
        shutil.rmtree(spec.data_dir)
    began = time.monotonic()
    _restore_first_node(state)
    for spec in state.nodes.specs:
        state.nodes.start(spec.name)

    def has_all_voters() -> bool:
        status = _status(state)
        return status is not None and len(status.counting_voters) == len(state.nodes.specs)

    wait_until("the other nodes to join", has_all_voters, STEP_SECONDS)
    _wait_for_equal_digests(state)
    seconds = time.monotonic() - began
    count, missing, wrong = _read_back(state, writers)
    with state.client() as client:
        has_last = bool(client.exists(LAST_KEY))
    state.found(
        "all directories deleted",
        f"`backup restore` brought back {count - missing - wrong:,} of {count:,} keys "
        f"{'and' if has_last else 'but not'} the last write in {seconds:.1f} s",
        has_last and not (missing or wrong),
    )


def _write_and_await_upload(state: Demo) -> float:
    """Write `LAST_KEY`, and return the seconds until the leader reports that it is backed up."""
    with state.client() as client:
        client.set(LAST_KEY, "written")
    written = time.monotonic()
    admin = Admin(state.servers)
    index = max(node.committed or 0 for node in admin.leader_status().nodes)

    def is_uploaded() -> bool:
        report = admin.best_status()[0].report
        return report is not None and report.backup_log is not None and report.backup_log.index >= index

    wait_until("the last write to be backed up", is_uploaded, STEP_SECONDS)
    return time.monotonic() - written


def _restore_first_node(state: Demo) -> None:
    first = state.nodes.specs[0]
    command = [sys.executable, "-m", "raftkv_cli", "backup", "restore", str(state.backups)]
    command += ["--data-dir", first.data_dir, "--name", first.name, "--peer", first.peer]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(PREFIX)}
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=STEP_SECONDS, check=False)
    if done.returncode:
        raise BackupError(done.stderr.strip())


def _print_findings(findings: list[Finding], ok: bool, seconds: float) -> None:
    table = Table(
        title=f"raftkv demo: {'all checks passed' if ok else 'FAILED'} ({seconds:.0f} s)", title_justify="left"
    )
    for column in ("", "what", "result"):
        table.add_column(column)
    for finding in findings:
        table.add_row("[green]ok[/green]" if finding.ok else "[red]no[/red]", finding.what, finding.result)
    Console(highlight=False).print(table)
