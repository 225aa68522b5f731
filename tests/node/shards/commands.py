"""Runs the command line against a `ShardedCluster`."""

import json

from click.testing import CliRunner
from msgspec.structs import replace

from raftkv_cli.devcluster.processes import Ports, plan
from raftkv_cli.main import main


def run(server, *arguments, code=0, typed=None):
    """Return the standard output of a command, with its errors if it fails. `server` may be None."""
    words = [*map(str, arguments), *(["--server", server] if server else [])]
    result = CliRunner().invoke(main, words, input=typed, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output if code else result.stdout


def document(server, *arguments):
    return json.loads(run(server, *arguments, "--json"))


def exported(server, *arguments):
    """Return the lines of an export without its markers, sorted."""
    return sorted(run(server, "export", *arguments).splitlines()[1:-1])


def restore(cluster, backup, *options):
    """Start a new node from `backup`, at new addresses. Return its client address once it leads."""
    name = f"n{len(cluster.names) + 1}"
    [spec] = plan(cluster.nodes.log_path("n1").parent / name, Ports.free(1))
    spec = replace(spec, name=name, extra=("--cluster", f"{name}={spec.peer}"))
    run(None, "backup", "restore", backup, "--data-dir", spec.data_dir, "--name", name, "--peer", spec.peer, *options)
    cluster.nodes.specs.append(spec)
    cluster.names.append(name)
    cluster.start(name)
    cluster.wait(f"{name} to lead", lambda: (status := cluster.status(name)) and status.leader == name)
    return spec.client
