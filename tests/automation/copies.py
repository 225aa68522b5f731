"""Makes copies of data directories and backups, and puts them back as the manual says.

The manual's "When an old copy can lose writes" lists a copy from a time when the node was the only voter, if it meets no
current member. While other nodes have newer data, such a copy is therefore started only beside a majority. It also lists copies
of all voters beside newer standbys, so one voter always keeps the newest writes.
"""

import json
import re
import signal
from dataclasses import dataclass
from pathlib import Path

from tests.automation import advice, repair, rules
from tests.automation.hosts import Copy
from tests.automation.rivals import Rival, majority_without

ELECTION_SECONDS = 3
"""How long the other nodes get to elect a leader. Without one, rule 7 does not apply."""
WATCH_SECONDS = 8
"""How long a rival that neither stops nor catches up is watched. It outlasts the time for which a node listens."""
STARTS = 2
"""A supervisor restarts a rival that has stopped."""


@dataclass
class Saved:
    """A backup, or a copy of a directory.

    Attributes:
        keys: The writes that had been acknowledged, or None if it lacks some.
        identity: That of the operator's cluster at the time.
        source: The record of the directory, which goes on changing.
        committed: The commit index that the directory had reported.
        peers: The names of the members that the node knew.
    """

    path: Path
    keys: set | None
    identity: tuple
    source: Copy | None = None
    committed: int = 0
    peers: frozenset = frozenset()


def save_directory(fleet, host, name):
    """Copy the directory. A running node is paused meanwhile, which gives what a snapshot of its disk would."""
    if host.has_disk and host.copy.ours and host.directory.exists():
        path, keys = fleet.shell.directory / name, set(fleet.keys) if host in fleet.holders() else None
        with host.paused():
            fleet.shell.copy_tree(host.directory, path)
        fleet.saved[name] = Saved(path, keys, fleet.identity, host.copy, host.copy.committed, host.known_members)


def save_backup(fleet, name):
    if fleet.serves() and (servers := [host.client for host in fleet.servers() if host.leader]):
        path = fleet.shell.directory / name
        if fleet.shell.run("raftkv", "backup", "create", str(path), "--server", ",".join(servers)).code == 0:
            fleet.saved[name] = Saved(path, set(fleet.keys), fleet.identity)


def put_back(fleet, host, saved):
    """Replace the directory of `host` with the copy `saved`, and start the node with `--restored`."""
    majority = _kill(fleet, host)
    shown = _show(fleet, saved.path)
    if shown.get("name") != host.name:
        return
    was_only_voter, is_own = shown["voters"] == [host.name], _is_of_current_member(fleet, host, saved)
    if majority:
        _put_back_beside(fleet, host, saved, majority, was_only_voter)
    elif is_own and shown["last"] == _show(fleet, host.directory).get("last"):
        _start_copy(host, saved, _record_of(fleet, host, saved, host.copy.committed))  # a move to a new disk
        if was_only_voter:
            _trust_sole_voter(fleet, host)
    elif not was_only_voter and _has_current_voter_besides(fleet, host):
        _start_copy(host, saved, _record_of(fleet, host, saved, saved.committed))
    elif was_only_voter and is_own and saved.keys and _is_only_host(fleet, host):
        _start_copy(host, saved, _record_of(fleet, host, saved, saved.committed))
        _trust_sole_voter(fleet, host)
        fleet.saved.clear()  # the later ones are of another history
        fleet.go_back(host, saved.keys)


def _trust_sole_voter(fleet, host):
    """Override the alarm of a sole voter's copy, if it waits for later members. The operator knows that there are none."""
    fleet.wait(lambda: host.status or not host.process)
    host.read_log()
    if found := re.search(advice.SOLE_COPY, "\n".join(host.warnings)):
        host.stop()
        host.start(trust_copy=found[1])


def restore(fleet, host, saved):
    """Restore the backup `saved` on `host`: by mistake beside a majority, and otherwise in place of the cluster."""
    if not host.has_disk:
        return
    if majority := _kill(fleet, host):
        _restore(fleet, host, saved)
        asks = any(one.peer in str(host.settings) for one in majority)
        _watch(fleet, host, majority, asks=asks)
        _replace_with_empty_node(fleet, host)
        return
    members = [one for one in fleet if fleet.member(one.name) and one.name not in fleet.departed]
    for one in fleet:
        one.wipe()
    _restore(fleet, host, saved)
    for one in fleet:
        if one is not host and host.peer not in str(one.settings):
            one.settings = {"join": host.peer}
    host.start()
    fleet.go_back(host, saved.keys)
    for one in members:
        one.start()


def _kill(fleet, host):
    """Kill `host`, and return the majority that goes on without it."""
    host.stop(signal.SIGKILL)
    fleet.observe()
    if not fleet.has_majority(one for one in fleet if one.process):
        return []
    return fleet.wait(lambda: majority_without(fleet, host), ELECTION_SECONDS) or []


def _show(fleet, directory):
    """Return what `raftkv recover` shows of a directory, which is nothing if it has no data."""
    code, text = fleet.shell.query("raftkv", "recover", "--data-dir", str(directory), "--show", "--json")
    return json.loads(text[text.index("{") :]) if code == 0 else {}


def _has_current_voter_besides(fleet, host):
    return any(one is not host and one.name in fleet.view.voters for one in fleet.holders())


def _is_only_host(fleet, host):
    return not any(one.process or one.directory.exists() for one in fleet if one is not host)


def _is_of_current_member(fleet, host, saved):
    return saved.source is host.copy and saved.identity == fleet.identity


def _record_of(fleet, host, saved, committed):
    """Return the record of the copy `saved`. The members may have admitted a successor, and then refuse the copy."""
    if _is_of_current_member(fleet, host, saved):
        host.copy.committed, host.copy.is_old = committed, True
        return host.copy
    is_ours = saved.identity == fleet.identity
    removed = is_ours and saved.source.removed and not fleet.member(host.name)
    return Copy(ours=is_ours, committed=committed, removed=removed, may_stop=True, is_old=True)


def _install_copy(host, saved, record):
    host.wipe()
    host.shell.copy_tree(saved.path, host.directory)
    host.copy = record


def _start_copy(host, saved, record):
    _install_copy(host, saved, record)
    host.start(restored=True)


def _put_back_beside(fleet, host, saved, majority, was_only_voter):
    record = _record_of(fleet, host, saved, saved.committed)
    _install_copy(host, saved, Copy(is_apart=True))
    asks = not was_only_voter or any(one.name in saved.peers for one in majority)
    has_caught_up = _watch(fleet, host, majority, asks=asks, restored=True)
    if has_caught_up or (not was_only_voter and fleet.can_spare(host)):
        host.copy = record
    else:
        _replace_with_empty_node(fleet, host)


def _restore(fleet, host, saved):
    host.wipe()
    arguments = ["--data-dir", str(host.directory), "--name", host.name, "--peer", host.peer]
    done = fleet.shell.run("raftkv", "backup", "restore", str(saved.path), *arguments)
    assert done.code == 0, done.text


def _watch(fleet, host, majority, *, asks, restored=False):
    """Start a rival, and return whether it has caught up with `majority`."""

    def has_caught_up():
        row = host.leader and fleet.member(host.name)
        return row and row.is_trusted and row.pid == host.process.pid and host.name not in host.status.restored

    def is_decided():
        return not host.process or has_caught_up() or rules.SPARES_MAJORITY in fleet.violations

    Rival.enter(fleet, host, majority, asks=asks)
    for _ in range(STARTS):
        host.start(restored=restored)
        fleet.wait(lambda: host.status or host.warnings or not host.process)
        fleet.wait(is_decided, WATCH_SECONDS)
        if host.process:
            break
    if not fleet.wait(lambda: rules.SPARES_MAJORITY in fleet.violations or fleet.serves()):
        fleet.violate(rules.SPARES_MAJORITY, f"the majority has had no leader since {host.name} started", host)
    return has_caught_up()


def _replace_with_empty_node(fleet, host):
    """Follow the manual. If the writes are now only in memory, bring them back to a disk before the script goes on."""
    host.wipe()
    if rules.SPARES_MAJORITY not in fleet.violations and not fleet.holders():
        host.settings = {"join": fleet.leader().peer}
        host.start()
        repair.repair(fleet)
