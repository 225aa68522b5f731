"""The tools that move data take the longest keys, fields and members."""

import pytest
from click.testing import CliRunner

import raftkv
from raftkv_cli.main import main
from tests.admin.history.commands import position, run
from tests.e2e.redis_data import contents, running_redis
from tests.kv.long_names import fill, long_data
from tests.objects.conftest import node_at

pytestmark = pytest.mark.long


@pytest.mark.harmless
@pytest.mark.parametrize("forbidden", [(), ("-dump",)], ids=["with-dump", "without-dump"])
def test_long_names_are_imported_from_redis(cluster, tmp_path, forbidden):
    """With their TTLs."""
    with running_redis(tmp_path) as source, cluster.connect(cluster.wait_for_leader()) as target:
        target.call("FLUSHALL")
        fill(source.call)
        source.call("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@all", *forbidden)
        url = f"redis://reader:secret@{source.address}"
        result = CliRunner().invoke(main, ["import", "redis", url, "--server", target.address])
        assert result.exit_code == 0, result.output[-300:]
        is_same = contents(target) == contents(source)
        assert is_same


@pytest.mark.usefixtures("own_logging")
def test_long_names_come_back_from_a_rewind_and_an_export(tmp_path):
    """A rewind edits the collections that remain, and builds the others."""
    with node_at(None) as node, raftkv.connect(node.url) as client:
        fill(client.execute)
        before, then = long_data(client.execute), position(node)
        (tmp_path / "export").write_text(run(node, "export"))
        for mistake, *repair in (
            ("ZPOPMIN zset 2", "rewind", "--before", then, "--yes"),
            ("FLUSHALL", "rewind", "--before", then, "--yes"),
            ("FLUSHALL", "import", tmp_path / "export"),
        ):
            client.execute(*mistake.split())
            run(node, *repair)
            is_same = long_data(client.execute) == before
            assert is_same, (mistake, repair)
