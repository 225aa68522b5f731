"""A server whose files are deleted acknowledges no more writes, and its advice saves the data."""

import re
import shlex
import shutil

import pytest
import redis
from click.testing import CliRunner

from raftkv_cli.main import main
from tests.storage.deletions import DELETIONS, delete_logs, empty

pytestmark = pytest.mark.long


def run(*words):
    result = CliRunner().invoke(main, [str(word) for word in words])
    assert result.exit_code == 0, result.output


def advised_command(text):
    return shlex.split(re.search("`raftkv ([^`]+)`", text)[1])


@pytest.mark.parametrize("delete", DELETIONS)
def test_the_only_voter_serves_the_backup_that_its_error_advises(make_cluster, tmp_path, monkeypatch, delete):
    cluster = make_cluster(1)
    client, directory = cluster.redis("n1"), cluster.data_dir("n1")
    counts = [client.incr("count")]

    def refusal():
        try:
            counts.append(client.incr("count"))
        except redis.RedisError as error:
            return str(error)

    delete(directory)
    error = cluster.wait("a refused write", refusal)
    with pytest.raises(redis.RedisError, match="was deleted"):
        client.delete("count")
    assert client.get("count") == str(counts[-1])
    monkeypatch.chdir(tmp_path)
    run(*advised_command(error))
    cluster.kill("n1")
    shutil.rmtree(directory, ignore_errors=True)
    run("backup", "restore", "DEST", "--data-dir", directory, "--name", "n1", "--peer", cluster.nodes.spec("n1").peer)
    cluster.start("n1")
    cluster.wait_for_leader()
    assert cluster.redis("n1").get("count") == str(counts[-1])


@pytest.mark.parametrize("delete", [delete_logs, empty])
def test_a_member_stops_and_returns_as_its_error_advises(cluster, delete):
    name = cluster.wait_for_leader()
    delete(cluster.data_dir(name))
    assert cluster.wait_for_exit(name) == 1
    shutil.rmtree(cluster.data_dir(name))
    cluster.start(name)
    leader = cluster.wait_for_leader()
    words = [*advised_command(cluster.log(name)), "--server", cluster.address(leader)]
    cluster.wait("its replacement", lambda: CliRunner().invoke(main, words).exit_code == 0)
    cluster.wait_until_settled()
    assert cluster.status(leader).failures_tolerated == 1
