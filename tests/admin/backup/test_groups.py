"""Which groups a restore takes, where the random histories do not look: warnings, refusals and missing files."""

import pytest

from raftkv.backup.history.protocol import Place, Time
from raftkv.backup.restore.automatic import find_newest
from raftkv.backup.stores.location import no_warning
from raftkv.errors import BackupError
from raftkv.support.slots import HOME
from tests.admin.backup.histories import History, stores_in_memory

pytestmark = pytest.mark.long


def after_a_split():
    history = History()
    history.write()
    before = Time(history.bucket.now_ms)
    child = history.groups[history.split()]
    history.write()
    return history, before, child


@stores_in_memory()
def test_a_cluster_is_a_single_group_again_after_its_split_is_undone():
    history, before, child = after_a_split()
    with pytest.raises(BackupError, match="sharded"):
        find_newest(history.bucket.root, None, "raftkv", no_warning)
    history.restore(before)
    home = history.groups[HOME]
    assert not history.warnings
    assert find_newest(history.bucket.root, None, "raftkv", history.warnings.append).log.name == home.log
    assert history.bucket.restored(log=child.log, warnings=history.warnings) == child.state
    assert [child.log in warning for warning in history.warnings] == [True, True]
    assert history.bucket.restored(Place(home.state[0])) == home.state


@stores_in_memory()
def test_a_group_that_wrote_on_after_its_split_was_undone_is_refused():
    history, before, child = after_a_split()
    history.restore(before)
    history.groups["left running"] = child
    history.write()
    with pytest.raises(BackupError, match=f"(?s)disagree.*--log {child.log}"):
        history.select()


@stores_in_memory()
def test_a_split_that_the_parent_has_not_uploaded_gives_a_warning():
    history = History()
    history.write()
    child = history.groups[name := history.split()]
    child.set_all(b"only in the child")
    child.upload()
    assert history.exported() == history.values()
    assert name in history.warnings[0]


@stores_in_memory()
def test_an_abandoned_group_does_not_replace_a_missing_one():
    history, before, _ = after_a_split()
    history.restore(before)
    lost, bucket = history.groups[name := history.split()], history.bucket
    history.write()
    bucket.files = {path: data for path, data in bucket.files.items() if f"-{lost.id[:8]}" not in path}
    with pytest.raises(BackupError, match=f"lacks group {name}"):
        history.exported()
    history.groups[HOME].back_up()
    assert [log.group for log in history.select().logs] == [HOME]
    assert name in history.warnings[-1]
