"""`raftkv recover --join` and `raftkv backup restore --join` on embedded nodes whose programs run."""

import threading
from contextlib import ExitStack, contextmanager, suppress
from itertools import count

import pytest
from click.testing import CliRunner

import raftkv
from raftkv.net.loopback import HOST, Ports
from raftkv_cli.main import main
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("own_logging")]


class Service:
    """A new instance has a new name and an empty directory, and takes an address in `join`."""

    def __init__(self, root, stack):
        self._root, self._stack, self._numbers = root, stack, count(1)
        self.peers = [f"{HOST}:{port}" for port in Ports.free(4).peer]
        self.backups, self._secret = root / "backups", root / "secret"
        self._secret.touch(0o600)
        self._secret.write_text("the secret of this service")

    def start(self, place, **settings):
        name = f"i{next(self._numbers)}"
        settings |= {"name": name, "peer": self.peers[place], "join": ",".join(self.peers[:3]), "voters": 3}
        settings |= {"secret_file": self._secret, "backup_to": str(self.backups), "backup_log_ms": 100}
        node = raftkv.Node(self._root / name, election_timeout_ms=300, **settings)
        self._stack.callback(node.close)
        return node.start(serving=False)

    def run(self, *words):
        words = *words, "--join", ",".join(self.peers[:3]), "--secret-file", self._secret, "--yes"
        return CliRunner().invoke(main, [str(word) for word in words])

    def create(self, **first):
        nodes = [self.start(0, **first), self.start(1), self.start(2)]
        assert self.run("bootstrap").exit_code == 0
        nodes[0].wait(DEADLINE_SECONDS)
        flags_of(nodes[0])["colour"] = "blue"
        nodes[0].client.wait_for_backup(timeout=DEADLINE_SECONDS)
        return nodes


@pytest.fixture
def service(tmp_path):
    with ExitStack() as stack:
        yield Service(tmp_path, stack)


def flags_of(node):
    return raftkv.ReplicatedDict(node, "flags").within(DEADLINE_SECONDS)


def kill(*nodes):
    for node in nodes:
        node._run.crash()
    for node in nodes:
        node.close()


@contextmanager
def reading(node):
    """Yield the colours that a thread of the program reads from its own node."""
    flags, found, done = raftkv.ReplicatedDict(node, "flags").within(0.2), set(), threading.Event()

    def read():
        while not done.wait(0.001):
            with suppress(raftkv.Unavailable):
                found.add(flags.get("colour"))

    thread = threading.Thread(target=read)
    thread.start()
    try:
        yield found
    finally:
        done.set()
        thread.join()


def test_a_backup_is_restored_onto_new_instances_and_goes_on(service):
    kill(*service.create())
    nodes = [service.start(0, shared=True), service.start(1), service.start(2)]
    result = service.run("backup", "restore", service.backups)
    assert result.exit_code == 0, result.output
    assert [flags_of(node).get("colour", consistent=True) for node in nodes] == ["blue"] * 3
    flags_of(nodes[1])["colour"] = "red"
    nodes[1].client.wait_for_backup(timeout=DEADLINE_SECONDS)


@pytest.mark.parametrize("shared", [False, True])
def test_the_programs_of_survivors_run_through_a_recovery_and_never_read_an_empty_state(service, shared):
    voter, *lost = service.create(shared=shared)
    learner = service.start(3, shared=shared)
    learner.wait(DEADLINE_SECONDS)
    changes = []
    with reading(voter) as at_voter, reading(learner) as at_learner, flags_of(learner).on_change(changes.append):
        kill(*lost)
        newcomers = [service.start(1), service.start(2)]
        result = service.run("recover")
        assert result.exit_code == 0, result.output
        assert at_voter == at_learner == {"blue"}
        flags_of(voter)["size"] = "large"
        wait_until("the callback", lambda: "large" in [change.value for change in changes])
    for node in voter, learner, *newcomers:
        wait_until("the flags", lambda node=node: flags_of(node).copy() == {"colour": "blue", "size": "large"})
