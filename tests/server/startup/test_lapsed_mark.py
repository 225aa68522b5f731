"""`raftkv recover` of release 1.0 has left the file `restored`, lapsed. The file must then excuse the node from nothing."""

import shutil

import pytest
from click.testing import CliRunner

from raftkv.errors import Unavailable
from raftkv.storage.restore_marks import RESTORED_PATH
from raftkv_cli.main import main
from tests.backup.restored_nodes import address, run
from tests.embedded.sites import eventually, site_at
from tests.waiting import DEADLINE_SECONDS

pytestmark = pytest.mark.simulated


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def restore_and_recover(site):
    """Leave n1 stopped as the only member of its cluster, with a lapsed mark."""
    directory = site.root / "n1"
    with site.node(data_dir=site.root / "original", client=site.peers["n3"]) as original:
        original.client.set("key", "old")
        run("create", site.root / "backup", "--server", address(original))
    run("restore", site.root / "backup", "--data-dir", directory, "--name", "n1", "--peer", site.peers["n1"])
    mark = (directory / RESTORED_PATH).read_bytes()
    recovery = CliRunner().invoke(main, ["recover", "--data-dir", str(directory), "--cluster-name", "raftkv"])
    assert recovery.exit_code == 0, recovery.output
    (directory / RESTORED_PATH).write_bytes(mark)
    site.node().start().close()
    assert (directory / RESTORED_PATH).exists()


def add_voter(site, first):
    later = site.node("n2", join=site.peers["n1"]).start()
    eventually(lambda: [one.membership for one in first.status().nodes] == ["voter", "voter"])
    return later


def test_a_copy_with_a_lapsed_mark_waits_for_the_later_voter(site):
    """That voter is down at first, so the result does not depend on who dials first."""
    restore_and_recover(site)
    shutil.copytree(site.root / "n1", site.root / "copy")
    with site.node(grows=True) as first:
        later = add_voter(site, first)
        later.client.set("key", "new")
    later.close()
    copy = site.node(data_dir=site.root / "copy", grows=True).start(serving=False)
    with pytest.raises(Unavailable):
        copy.wait(2)
    later.start(serving=False)
    copy.wait(DEADLINE_SECONDS)
    assert copy.client.get("key") == b"new"


def test_a_lapsed_mark_goes_when_a_second_member_arrives(site):
    restore_and_recover(site)
    with site.node(grows=True) as first:
        add_voter(site, first)
    assert not (site.root / "n1" / RESTORED_PATH).exists(), "the mark has stayed"
