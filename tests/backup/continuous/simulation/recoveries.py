"""An operator recovers the last disk, and the program keeps its location."""

from copy import deepcopy
from unittest.mock import patch

from msgspec.structs import replace

from raftkv.admin.backup.pruning import Pruning
from raftkv.backup.continuous.header import log_name
from raftkv.errors import BackupError
from raftkv.kv.restore import begin_restored_state
from raftkv.raft.membership import decode_configuration, encode_configuration
from tests.backup.continuous.simulation.checker import require, writes_in
from tests.backup.continuous.simulation.scheduler import Process


def recover_last_disk(life):
    """The new epoch becomes the newest state although the store fails. The old one stays until it is pruned."""
    last, checker = life.instances[-1], life.checker
    last.kill()
    life.scheduler.sleep(30)  # hung uploads end
    old_log = log_name(last.uploader._upkeep.header.source)  # a state without a unique id has left another
    kept = writes_in(checker.restore(log=old_log))

    life.store.fault_rate = life.fault_rate
    disk = _next_epoch(life, last.disk)
    instance = _start(life, disk)
    life.pause(life.rng.choice([0.1, 5, 30]))
    life.store.fault_rate = 0
    if not instance.serves:
        instance = _start(life, disk)
    ticket = instance.uploader.request_confirmation()
    life.wait_until(lambda: instance.uploader.confirmed >= ticket, "one location", "the wait after a recovery")
    life.store.counts["recoveries"] += 1
    _require_newest(checker, instance)
    require(old_log in checker.logs(), "one location", "the superseded log is deleted at once")
    require(writes_in(checker.restore(log=old_log)) == kept, "one location", "the superseded log has lost writes")

    if life.store.may_delete:
        instance.kill()
        life.scheduler.sleep(30)
        _prune(life, instance)
        require(old_log not in checker.logs() or life.fault_rate, "one location", "prune has left the superseded log")


def _start(life, disk):
    instance = life.start(disk, has_right_clock=True, is_recovered=True)
    life.wait_until(lambda: instance.has_started or not instance.process.is_alive, "one location", "the start")
    life.write(instance)
    return instance


def _next_epoch(life, old):
    disk, now_ms = deepcopy(old), life.scheduler.wall_ms()
    disk.configuration = encode_configuration(replace(decode_configuration(old.configuration), begun_ms=now_ms))
    position = begin_restored_state(disk.store, now_ms * 1000, disk.configuration)
    life.checker.states.add(position.digest.hex())
    identity = old.identity
    disk.identity = replace(identity, cluster_id=life.rng.randbytes(16), epoch=2, root=identity.first_cluster_id)
    disk.id = disk.identity.cluster_id.hex()[:8]
    disk.ancestors, disk.history_start, disk.records, disk.entries, disk.writes = (), None, [], {}, {}
    return disk


def _prune(life, instance):
    def prune():
        try:
            Pruning(life.store.connect(), None).commit()
        except BackupError as error:
            require(life.fault_rate, "one location", f"prune fails: {error}")
        process.is_alive = False

    life.checker.verified_backups.clear()  # the operator gives them up
    process, end_s = Process("prune"), life.scheduler.now_s + 30
    with patch.object(life.store, "fault_rate", min(life.fault_rate, 0.01)):
        life.scheduler.spawn(prune, process)
        life.wait_until(lambda: not process.is_alive or life.scheduler.now_s > end_s, "one location", "prune")
    process.is_alive = False
    _require_newest(life.checker, instance)


def _require_newest(checker, instance):
    try:
        found = writes_in(checker.restore())
    except BackupError as error:
        found = error
    require(found == writes_in(instance.disk.store), "one location", f"a restore gives {found}")
