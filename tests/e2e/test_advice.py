"""An operator who follows the advice of `raftkv doctor`, of the log or of a runbook gets a working cluster."""

import json
import re
import shlex
import subprocess
import sys
from contextlib import ExitStack

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from raftkv.net.loopback import HOST, Ports
from raftkv.tls.renewal import renew_files
from raftkv_cli.main import main
from tests.ports import free_base
from tests.storage.deletions import delete_logs
from tests.waiting import wait_until

pytestmark = pytest.mark.long


def run(*words, **options):
    return CliRunner().invoke(main, [str(word) for word in words], **options)


def next_steps(*words):
    return "\n".join(finding["next_step"] for finding in json.loads(run("doctor", "--json", *words).stdout)["findings"])


def wait_for_step(text, *words):
    return wait_until(f"the advice {text}", lambda: text in (steps := next_steps(*words)) and steps)


def recover(directory):
    done = run("recover", "--data-dir", directory, input="raftkv\n")
    assert done.exit_code == 0, done.output


class Deployment:
    """The nodes that `raftkv init` writes in `root`."""

    def __init__(self, root, stack):
        self.root, self._stack = root, stack
        self.client = ("--config", root / "client.toml")
        self.ports = Ports.from_base(free_base(), 6).client
        assert run("init", root, "--node", f"n1={HOST}:{self.ports[0]}").exit_code == 0

    def start(self, name, *options):
        command = [sys.executable, "-m", "raftkv_cli", "node", "--config", self.root / name / "raftkv.toml", *options]
        process = self._stack.enter_context(subprocess.Popen(command))
        self._stack.callback(process.kill)
        return process

    def wait_until_healthy(self):
        wait_until("a healthy cluster", lambda: run("health", *self.client).exit_code == 0)


@pytest.fixture
def deployment(tmp_path):
    with ExitStack() as stack:
        yield Deployment(tmp_path / "prod", stack)


def test_nodes_that_have_all_moved_are_told_to_join(cluster):
    cluster.redis("n1").set("key", "kept")
    ports, specs = Ports.free(3), cluster.nodes.specs
    cluster.kill(*cluster.names)
    specs[:] = [replace(spec, peer=f"{HOST}:{port}") for spec, port in zip(specs, ports.peer, strict=True)]
    for name in cluster.names:
        cluster.start(name)
    advised = {}
    for name in cluster.names:
        steps = wait_for_step("--join", "--server", cluster.address(name))
        assert not re.search("member remove|recover", steps)
        advised[name] = re.search(r"--join [\d.:]+", steps)[0]
        cluster.wait_for_log(name, advised[name])
    cluster.kill(*cluster.names)
    specs[:] = [replace(spec, extra=tuple(advised[spec.name].split())) for spec in specs]
    for name in cluster.names:
        cluster.start(name)
    cluster.wait_until_settled()
    assert cluster.redis("n3").get("key") == "kept"


def test_without_a_quorum_both_steps_work(cluster):
    server = ("--server", cluster.address("n1"))
    cluster.kill("n2", "n3")
    steps = wait_for_step("raftkv recover", *server)
    assert "start n2" in steps
    assert "raftkv member" not in steps
    cluster.start("n2")
    wait_for_step("raftkv member remove n3", *server)
    cluster.kill("n1", "n2")
    recover(cluster.data_dir("n1"))
    cluster.start("n1")
    assert cluster.wait_for_leader() == "n1"


def test_deleted_files_are_not_taken_for_a_full_disk(deployment, tmp_path, monkeypatch):
    deployment.start("n1")
    deployment.wait_until_healthy()
    delete_logs(deployment.root / "n1/data")
    wait_until("the alarm", lambda: "was deleted" in run("health", *deployment.client).output)
    for command in ("status", "health", "doctor"):
        assert not re.search("is full|resume by themselves", run(command, *deployment.client).output)
    monkeypatch.chdir(tmp_path)
    advised = re.search("`raftkv (backup create [^`]+)`", next_steps(*deployment.client))[1]
    assert run(*shlex.split(advised)).exit_code == 0


def test_expired_certificates_can_be_renewed_again_and_again(deployment, capfd):
    def follow(advice):
        words = re.search("`raftkv (tls [^`]+)`", advice)[1].split()
        assert run(*[deployment.root if word == "DIR" else word for word in words]).exit_code == 0

    renew_files(deployment.root, (), days=-1)
    assert deployment.start("n1").wait() != 0
    follow("".join(capfd.readouterr()))
    deployment.start("n1")
    deployment.wait_until_healthy()
    renew_files(deployment.root, (), days=8 / 86_400)  # the node loads it, and then it expires
    wait_until("the expiry", lambda: "expired" in run("health", *deployment.client).output)
    follow(next_steps(*deployment.client))
    deployment.wait_until_healthy()


def test_a_standby_that_recovers_alone_is_found(deployment):
    root, (first, second, *_) = deployment.root, deployment.ports
    printed = run("init", root, "--node", f"n2={HOST}:{second}", "--join", f"{HOST}:{first + 100}").output
    settings = (root / "client.toml").read_text()
    (root / "client.toml").write_text(re.sub("server = .*", re.search("server = .*", printed)[0], settings))
    nodes = [deployment.start("n1", "--initial-cluster-state", "existing"), deployment.start("n2", "--standby")]
    assert run("bootstrap", "--config", root / "operator.toml", "--again").exit_code == 0
    wait_until("a write", lambda: run("set", "key", "kept", *deployment.client).exit_code == 0)
    at_standby = (*deployment.client, "--server", f"{HOST}:{second}")
    wait_until("the standby", lambda: "kept" in run("get", "key", *at_standby).output)
    for node in nodes:
        node.terminate()
        node.wait()
    recover(root / "n2/data")
    deployment.start("n2", "--standby")
    deployment.wait_until_healthy()
    assert "kept" in run("get", "key", *deployment.client).output
