"""An operator's steps on the data directories of a `ShardedCluster`."""

import shutil

from click.testing import CliRunner

from raftkv.backup.full.archive import read_manifest
from raftkv.backup.stores.location import locate
from raftkv.client.direct import Unreachable
from raftkv.errors import ReplyError
from raftkv_cli.main import main

STAYS, MOVES = "{b}key", "{a}key"


def run(*words):
    result = CliRunner().invoke(main, [*map(str, words)])
    assert result.exit_code == 0, (result.output, result.exception)
    return result.output


def reply(cluster, name, *words):
    try:
        return cluster.call(name, *words)
    except (ReplyError, Unreachable) as error:
        return str(error)


def wait_for_value(cluster, group, key, value=b"1"):
    cluster.wait(f"{key} to be {value}", lambda: reply(cluster, cluster.leader(group), "GET", key) == value)


def wait_until_suspended(cluster, name, key):
    def is_refused():
        answer = reply(cluster, name, "GET", key)
        assert isinstance(answer, str)
        return "raftkv shard resume" in answer

    cluster.wait(f"{name} to be suspended", is_refused)


def resume(cluster, *names):
    run("shard", "resume", "--yes", "--server", ",".join(map(cluster.address, names)))


def wipe(cluster, name):
    cluster.kill(name)
    shutil.rmtree(cluster.data_dir(name))


def restore(cluster, name, backup, *options):
    wipe(cluster, name)
    place = "--name", name, "--data-dir", cluster.data_dir(name), "--peer", cluster.nodes.spec(name).peer
    assert "raftkv shard resume" in run("backup", "restore", backup, *place, *options)
    cluster.start(name)


def backups_in(directory):
    """Return the path and the map of each backup, oldest first."""
    paths = sorted(path.parent for path in directory.rglob("manifest.json"))
    return {path: read_manifest(locate(str(path), what="backup")).manifest.source.shards for path in paths}
