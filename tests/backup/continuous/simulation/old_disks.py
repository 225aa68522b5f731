"""A program returns to a disk whose backup later runs have used, or to an earlier copy of its disk."""

from unittest.mock import patch

from raftkv.backup.continuous.catalog import short_id
from raftkv.errors import BackupError
from tests.backup.continuous.simulation.checker import require, writes_in


def return_to_old_disk(life):
    """A disk that lacks writes of the backup serves nothing while the store answers, and never uploads."""
    if life.has_overlapped or life.clocks_step or any(one.process.is_alive for one in life.instances):
        return
    life.scheduler.sleep(30)  # hung uploads end
    disks = life.disks()
    continued = {short_id(one.log) for disk in disks for one in disk.ancestors}
    with patch.object(life.store, "fault_rate", 0):
        try:
            backed_up = writes_in(life.checker.restore())
        except BackupError:
            return
        old = [disk for disk in disks if disk.id in continued]
        related = continued | {disk.id for disk in disks if backed_up & {*disk.writes.values()}}
        old += [copy for copy in life.copies if copy.id in related and backed_up - writes_in(copy.store)]
        if old:
            _start_on(life, life.rng.choice(old), backed_up)


def _start_on(life, disk, backed_up):
    own, files = writes_in(disk.store), set(life.store.files)
    only_here = {*disk.writes.values()} - backed_up - life.checker.set_aside
    is_away = bool(backed_up - own) and life.rng.random() < 0.5
    with patch.object(life.store, "refuses", lambda kind, path: is_away):
        instance = life.instance_class(life, "the old disk", disk, 0)
        life.wait_until(lambda: instance.has_started or instance.failure, "old disk", "the start")
        if not backed_up - own and instance.has_started:
            instance.kill()
            require(own - backed_up, "old disk", "it would fork the backup without having any write to save")
            life.store.counts["old disks that serve"] += 1
            life.has_overlapped = True
            return
        require(instance.has_started == is_away, "old disk", f"it has started: {instance.has_started}")
    life.wait_until(lambda: instance.failure, "old disk", "the service of outdated data")
    require(set(life.store.files) <= files, "old disk", "it has uploaded files")
    is_given_up = "Move the directory away" in str(instance.failure)
    require(not (is_given_up and only_here), "old disk", f"the advice loses {sorted(only_here)}")
    life.store.counts["earlier copies" if "earlier copy" in str(instance.failure) else "outdated disks"] += 1
