"""Ends the operator's history and begins another: by `raftkv recover`, by a restore, or after an excused loss."""

from tests.server_sim import commands, excuses, log
from tests.server_sim.directories import NOTHING
from tests.server_sim.fleet import DEADLINE_S
from tests.server_sim.ledger import voters_of

JOIN_S = 1
"""How long the operator waits for the other members to get the data."""


def go_on_after(fleet, ended):
    """Accept an excused loss. The other directories, and most copies, are of a history that has ended."""
    heir, ledger = ended.heir, fleet.ledger
    keys = ledger.keys_up_to(ended.common) if ended.common is not None else heir.directory.backup_keys or ()
    if heir and heir.node and heir.node.is_running and voters_of(heir.node.configuration) == {heir.name}:
        log.note("operator", f"keeps the cluster of {heir.name}")
        _discard_others(fleet, heir)
        fleet.checker.begin_history(keys, ended.excuse, f"{heir.name} goes on")
        _adopt(fleet, heir)
        return
    for host in fleet:
        fleet.kill(host)
    fleet.copies.clear()
    fleet.checker.keep_only(keys, ended.excuse, "the cluster is recovered")
    recover_newest(fleet)


def _discard_others(fleet, heir):
    fleet.copies = {name: copy for name, copy in fleet.copies.items() if heir and _is_template(copy, heir.directory)}
    fleet.ledger.recovered.clear()
    for host in fleet:
        host.unmounted = None
        if host is not heir:
            fleet.wipe(host)


def _is_template(copy, directory):
    """Return whether `copy` is of the restored backup `directory`, from before its first start."""
    return directory.is_backup and not copy.directory.identity and copy.directory.backup_keys is directory.backup_keys


def _adopt(fleet, heir):
    directory = heir.directory
    fleet.ledger.has_grown = directory.has_grown
    fleet.adopt(heir)
    for template in (copy.directory for copy in fleet.copies.values()):
        template.identity, template.is_backup, template.is_template = directory.identity, False, True
        template.incarnation, template.configuration = directory.incarnation, heir.node.configuration


def roll_back(fleet, host):
    """Make the backup that was just restored on `host` the cluster, as the manual says."""
    members = _members(fleet)
    _discard_others(fleet, host)
    fleet.checker.begin_history(host.directory.backup_keys, excuses.ROLLED_BACK, f"{host.name} is restored")
    fleet.start(host)
    _adopt(fleet, host)
    _start_empty(fleet, members, host)


def recover_newest(fleet):
    """Follow the manual: force a new cluster from the newest directory, or create one if none is left."""
    members = _members(fleet)
    for host in fleet:
        fleet.kill(host)
        if host.unmounted and _newness(fleet, host.unmounted) > _newness(fleet, host.directory):
            host.mount()
        host.unmounted = None
    survivor = max(fleet, key=lambda host: _newness(fleet, host.directory))
    if _newness(fleet, survivor.directory):
        for host in fleet:
            if host is not survivor:
                host.wipe()
        recover(fleet, survivor)
    else:
        log.note("operator", "no data is left")
        _discard_others(fleet, None)
        fleet.checker.begin_history((), excuses.NO_DATA, "a new cluster is created")
        survivor = next(host for host in fleet if host.has_disk and not host.is_abandoned)
        survivor.settings = {"cluster": {survivor.name: survivor.peer}}
        fleet.start(survivor)
        fleet.adopt(survivor)
        survivor.settings = fleet.sole_settings(survivor)
    _start_empty(fleet, members, survivor)


def _newness(fleet, directory):
    is_usable = fleet.ledger.is_ours(directory) and directory.last.index and not directory.is_quarantined
    return directory.last if is_usable else ()


def recover(fleet, survivor):
    """Run `raftkv recover` on the stopped `survivor`, and start it. Other nodes of its cluster are left as they are."""
    ledger, directory = fleet.ledger, survivor.directory
    if directory.is_backup:
        _discard_others(fleet, survivor)
        fleet.copies.clear()
        fleet.checker.begin_history(directory.backup_keys, excuses.ROLLED_BACK, f"{survivor.name} is restored")
    else:
        ledger.recovered.add(ledger.identity)
        for host in fleet:
            if host.directory.identity not in ledger.recovered and host is not survivor:
                fleet.kill(host)
        keys = ledger.keys_up_to(directory.last)
        fleet.checker.begin_history(keys, excuses.LAGGING_SURVIVOR, f"{survivor.name} is recovered")
    words = "recover", "--data-dir", survivor.usable_path(), "--cluster-name", "raftkv"
    assert commands.run(fleet, *words, timeout_s=DEADLINE_S) == 0
    directory.has_grown = ledger.has_grown = True  # it does not count as an initial member
    directory.identity, directory.was_member, directory.incarnation = None, False, 0
    directory.last = directory.kept = NOTHING
    survivor.settings = survivor.settings or fleet.sole_settings(survivor)
    fleet.start(survivor)
    fleet.adopt(survivor)


def _members(fleet):
    return [host for member in fleet.ledger.configuration.members if (host := fleet.named(member.id))]


def _start_empty(fleet, hosts, first):
    """Start the other members. They need `join` only if their settings do not name the `first` node."""
    for host in hosts:
        if host is not first:
            cluster = host.settings.get("cluster", {})
            if cluster.get(first.name) != first.peer or cluster != fleet.ledger.initial_members:
                host.settings = {"join": first.peer}
            fleet.start(host)
    fleet.wait(lambda: all(host.directory.kept.index for host in hosts), JOIN_S)
