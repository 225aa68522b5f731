"""The error about a damaged data directory gives advice that fits the node."""

import pytest
from click.testing import CliRunner

from raftkv.errors import Corrupt, StorageError
from raftkv.storage.disk import OsDisk
from raftkv.storage.repair_rules import MISSING_LOG_CAUSES, RECOVERY_ADVICE, SOLE_NODE_ADVICE
from raftkv.storage.restore_marks import RESTORED_PATH, store_mark
from raftkv_cli.main import main
from tests.backup.restored_nodes import address, run
from tests.embedded.sites import site_at


@pytest.fixture
def site(tmp_path, own_logging):
    with site_at(tmp_path) as made:
        yield made


def error_without(site, pattern, directory="n1"):
    for path in (site.root / directory).glob(pattern):
        path.unlink()
    with pytest.raises(Corrupt) as raised:
        site.node(data_dir=site.root / directory).start()
    return str(raised.value)


@pytest.mark.parametrize("pattern", ["*/*.log", "*/manifest"])
def test_a_node_that_was_always_alone_is_advised_to_restore_a_backup(site, pattern):
    site.node().start().close()
    error = error_without(site, pattern)
    assert error.endswith(SOLE_NODE_ADVICE)
    assert (MISSING_LOG_CAUSES in error) == pattern.endswith(".log")


@pytest.mark.long
def test_a_restored_node_that_never_grew_is_advised_to_restore_a_backup(site):
    with site.node(client=site.peers["n3"]) as node:
        run("create", site.root / "backup", "--server", address(node))
    run("restore", site.root / "backup", "--data-dir", site.root / "new", "--name", "n1", "--peer", site.peers["n1"])
    assert error_without(site, "*/*.log", "new").endswith(SOLE_NODE_ADVICE)


@pytest.mark.long
def test_a_node_that_has_had_another_member_is_advised_to_rejoin(site):
    with site.node(grows=True), site.node("n2", join=site.peers["n1"]):
        pass
    assert error_without(site, "*/*.log").endswith(f"{MISSING_LOG_CAUSES}. {RECOVERY_ADVICE}")


@pytest.mark.long
def test_files_from_before_a_recovery_do_not_count_as_having_been_alone(site):
    """Earlier releases kept a lapsed restore mark."""
    site.node().start().close()
    words = ["recover", "--data-dir", str(site.root / "n1"), "--cluster-name", "raftkv"]
    assert CliRunner().invoke(main, words).exit_code == 0
    with site.node(grows=True), site.node("n2", join=site.peers["n1"]):
        pass
    store_mark(OsDisk(site.root / "n1"), RESTORED_PATH, b"an earlier cluster", "")
    assert error_without(site, "*/*.log").endswith(RECOVERY_ADVICE)


def test_an_error_about_a_file_names_its_directory(tmp_path):
    (tmp_path / "history").mkdir()
    with pytest.raises(StorageError) as raised:
        OsDisk(tmp_path).open("history")
    assert str(tmp_path / "history") in str(raised.value)
