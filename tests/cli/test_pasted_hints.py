"""Every `Hint` is pasted after unrelated writes, with the first node down, at a cluster that needs a login."""

import shlex
from contextlib import ExitStack, contextmanager
from typing import NamedTuple

import click
import pytest
from click.testing import CliRunner

import raftkv
from raftkv.admin.reporter import Hint
from raftkv.admin.servers import SERVER_HINT
from raftkv.fs import FileSystem
from raftkv.testing import Cluster
from raftkv_cli.config.server_option import server_option
from raftkv_cli.main import main
from raftkv_cli.polling import wait_until
from tests.admin.history.commands import run
from tests.admin.history.interruption import interrupted
from tests.admin.history.values import mistake
from tests.e2e.redis_data import running_redis

pytestmark = pytest.mark.long


class Case(NamedTuple):
    """A hint's arguments, and what it must print."""

    arguments: str
    output: str
    exit_code: int = 0
    stdin: str = ""


CASES = {
    Hint.STATUS: Case("", "leader n"),
    Hint.DOCTOR: Case("", "n1 is unreachable", 1),
    Hint.SHELL: Case("", "operator", stdin="ACL WHOAMI\n"),
    Hint.HISTORY: Case("", "SET unrelated"),
    Hint.REWIND: Case("--undo {} --yes", "1 created, 0 replaced, 0 deleted"),
    Hint.RESUME_REWIND: Case("{} --yes", "jobs"),
    Hint.BACKUP_CREATE: Case("{}", "created"),
    Hint.EXPORT: Case("", '"unrelated"'),
    Hint.IMPORT: Case("-", "1 key", stdin='{"imported": "1"}'),
    Hint.IMPORT_REDIS: Case("redis://{}", "1 key"),
    Hint.DELETE_REGISTRY_KEY: Case("unrelated", "1"),
    Hint.REMOVE_DIRECTORY: Case("/models", ""),
    Hint.MEMBER_LIST: Case("", "n3"),
    Hint.MEMBER_DEMOTE: Case("n1", "voters: n2, n3; standbys: n1"),
    Hint.MEMBER_REMOVE: Case("n1", "voters: n2, n3\n"),
    Hint.MEMBER_REPLACE: Case("n1", "n1", 1),
    Hint.SHARD_ENABLE: Case("", "cannot have embedded nodes", 1),
    Hint.SHARD_DISABLE: Case("", "sharding is disabled"),
    Hint.SHARD_LIST: Case("", "sharding is not enabled", 1),
    Hint.SHARD_RESUME: Case("", "sharding is not enabled", 1),
    Hint.SHARD_RECREATE: Case("g1 --data-dir new --name n4 --peer 127.0.0.1:1", "sharding is not enabled", 1),
}
"""This cluster has no groups and no node that lost its data, so those commands get only as far as its refusal."""


@contextmanager
def degraded_cluster():
    with Cluster(password="default-secret") as running:
        running.client.execute("ACL", "SETUSER", "operator", "on", ">operator-secret", "~*", "&*", "+@all")
        running.kill(running.nodes[0])
        wait_until("n1 to be missed", lambda: "unreachable" in run(running, "status"), 60)
        yield running


@pytest.fixture(scope="module")
def cluster(own_logging):
    with degraded_cluster() as running:
        yield running


def prepare(hint, cluster, directory, stack):
    """Create what the hint acts on, and return the value for its arguments."""
    match hint:
        case Hint.REWIND:
            cluster.client.set("lost", "old")
            return mistake(cluster, "DEL lost")
        case Hint.RESUME_REWIND:
            return interrupted(cluster, directory)
        case Hint.BACKUP_CREATE:
            return directory / "backup"
        case Hint.IMPORT_REDIS:
            source = stack.enter_context(running_redis(directory))
            source.call("SET", "copied", "1")
            return source.address
        case Hint.DELETE_REGISTRY_KEY:
            run(cluster, "set", "--registry", "unrelated", "1")
        case Hint.REMOVE_DIRECTORY:
            run(cluster, "fs", "mkdir", "/models")
    return None


def printed_by_a_command(build, variables):
    command = click.command()(server_option(lambda admin: click.echo(build(admin.reporter))))
    return CliRunner().invoke(command, env=variables, catch_exceptions=False).stdout


@pytest.mark.parametrize("hint", Hint, ids=lambda hint: hint.name)
def test_a_pasted_hint_runs_and_keeps_unrelated_writes(cluster, tmp_path, monkeypatch, hint):
    case = CASES[hint]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "password").write_text("operator-secret")
    with ExitStack() as stack:
        if hint in (Hint.MEMBER_DEMOTE, Hint.MEMBER_REMOVE):
            cluster = stack.enter_context(degraded_cluster())
        nodes = cluster.url.rpartition("@")[2]
        variables = {"RAFTKV_SERVER": nodes, "RAFTKV_USER": "operator", "RAFTKV_PASSWORD_FILE": "password"}
        value = prepare(hint, cluster, tmp_path, stack)
        arguments = [word.format(value) for word in case.arguments.split()]
        line = printed_by_a_command(lambda reporter: reporter.hint(hint, *arguments), variables)
        cluster.client.set("unrelated", hint.name)
        result = CliRunner().invoke(main, shlex.split(line)[1:], input=case.stdin, catch_exceptions=False)
        assert (result.exit_code, case.output in result.output) == (case.exit_code, True), result.output
        assert cluster.client.get("unrelated") == hint.name.encode()


def test_an_import_advises_removing_the_directory_in_the_database_of_the_file(cluster):
    with raftkv.connect(cluster.url, db=3) as client:
        files, unrelated = FileSystem(client), FileSystem(cluster.client)
        files.pipe_file("/clash", b"file")
        export = run(cluster, "export", "--db", 3)
        files.rm("/clash")
        for system in (files, unrelated):
            system.pipe_file("/clash/part", b"part")
        runner = CliRunner(env={"RAFTKV_SERVER": cluster.url})
        line = runner.invoke(main, ["import", "-"], input=export).stderr.split("`")[1]
        assert runner.invoke(main, shlex.split(line.replace("PATH", "/clash"))[1:]).exit_code == 0
        assert (files.exists("/clash"), unrelated.exists("/clash")) == (False, True)


def test_a_tls_failure_does_not_ask_whether_a_node_runs(cluster):
    stopped, running, _ = cluster.url.rpartition("@")[2].split(",")
    for address in (stopped, running):
        result = CliRunner().invoke(main, ["status", "--server", f"raftkvs://{address}"])
        assert (result.exit_code, SERVER_HINT in result.stderr) == (1, address == stopped)
