"""The manual's commands for restoring a backup, on the deployment files' nodes.

No supervisor or container engine is involved. The test takes the part of each command that runs on a machine or in a
container from the manual, and starts and stops the nodes itself.
"""

import re
import shlex
import tempfile
from contextlib import ExitStack
from pathlib import Path

import pytest

from raftkv_cli.polling import wait_until
from tests.deploy.machines import (
    NEEDS_NAMESPACES,
    Machines,
    compose_nodes,
    documents,
    install,
    kubernetes_nodes,
    systemd_nodes,
)
from tests.deploy.manual import procedure, restore_command, step

MOVE_DATA = step("backup", "Restore", "mktemp").splitlines()[-1]
SYSTEMD_RESTORE = f"sh -c '{MOVE_DATA}'\n{restore_command('/backups/monday')}"


def documented(script, pattern):
    """Return the words that the first group of `pattern` matches in the commands of a procedure."""
    return shlex.split(re.search(pattern, script.replace("\\\n", ""))[1])


def test_the_restore_pods_have_the_volumes_and_the_user_of_the_nodes():
    """Otherwise they would restore to another place, or write files that a node cannot use."""
    stateful_set = documents("kubernetes/raftkv.yaml")[-1]
    spec, [claim] = stateful_set["spec"]["template"]["spec"], stateful_set["spec"]["volumeClaimTemplates"]
    pods = documents("kubernetes/restore.yaml")[0]["items"]
    assert len(pods) == stateful_set["spec"]["replicas"]
    for number, pod in enumerate(pods):
        [container], [node] = pod["spec"]["containers"], spec["containers"]
        assert (pod["spec"]["securityContext"], container["image"]) == (spec["securityContext"], node["image"])
        assert all(mount in node["volumeMounts"] for mount in container["volumeMounts"])
        name = f"{claim['metadata']['name']}-{stateful_set['metadata']['name']}-{number}"
        assert pod["spec"]["volumes"][0]["persistentVolumeClaim"] == {"claimName": name}


@pytest.mark.exhaustive
@NEEDS_NAMESPACES
@pytest.mark.parametrize(
    ("describe", "restoring"),
    [
        (compose_nodes, procedure("docker", "Restore a backup")),
        (systemd_nodes, SYSTEMD_RESTORE),
        (kubernetes_nodes, procedure("kubernetes", "Restoring without Helm")),
    ],
    ids=["compose", "systemd", "manifest"],
)
def test_a_backup_is_restored_as_the_guide_says(describe, restoring):
    """The emptied nodes create no cluster while they wait, and then join the restored one with unchanged commands."""
    names, hosts, commands, environments, settings, checks = zip(*describe(), strict=True)
    restore = ["raftkv", *documented(restoring, r"(backup restore .*)")]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        install(directory, names, hosts, settings)
        machines = Machines(stack, directory, hosts)
        added = {}

        def start(number, command):
            return machines.start(number, command, environments[number] | added)

        def run(number, command):
            return start(number, command).wait(60)

        def client(number, *words):
            where = ["--config", f"/{settings[number]}/raftkv.toml", "--server", f"{hosts[number]}:7001"]
            return run(number, ["raftkv", *words, *where])

        def wait_until_healthy(number):
            wait_until(f"{names[number]} to be healthy", lambda: run(number, checks[number]) == 0, 90)

        processes = [start(number, commands[number]) for number in range(3)]
        if describe is not compose_nodes:
            assert run(0, ["raftkv", "bootstrap", "--config", f"/{settings[0]}/raftkv.toml", "--again"]) == 0
        wait_until_healthy(0)
        added["RAFTKV_INITIAL_CLUSTER_STATE"] = "existing"
        assert client(0, "set", "before", "1") == 0
        assert client(0, "backup", "create", restore[3]) == 0
        assert client(0, "set", "after", "1") == 0
        for process in processes:
            process.terminate()
        assert [process.wait(60) for process in processes] == [0, 0, 0]

        for number in range(3):
            assert run(number, ["sh", *documented(restoring, r"(-c '.*mv .*')")]) == 0
        processes = [start(number, commands[number]) for number in (1, 2)]
        assert run(0, restore) == 0
        assert not [*directory.glob("[12]/var/lib/raftkv/identity.1"), *directory.glob("[12]/*/*/*/data/identity.1")]
        restored = start(0, commands[0])
        for number in (1, 2):
            wait_until_healthy(number)
        restored.terminate()
        assert restored.wait(60) == 0
        wait_until("the other two to serve", lambda: client(1, "set", "before", "2", "--xx") == 0, 60)
        assert client(2, "set", "after", "2", "--nx") == 0
        assert len(list(directory.glob("*/var/lib/raftkv/*before-restore-*/**/identity.1"))) == 3
