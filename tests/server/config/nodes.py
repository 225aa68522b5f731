"""A cluster of embedded nodes with a secret, and the commands of its operator."""

import json

from click.testing import CliRunner

from raftkv.net.loopback import HOST, Ports
from raftkv_cli.main import main
from tests.objects.conftest import node_at
from tests.waiting import DEADLINE_SECONDS, wait_until

SECRET = b"the secret of the tests' cluster"
KEY, OTHER_KEY = b"a passphrase of some length", b"another passphrase, as long"


def command(*words, exit_code=0):
    result = CliRunner().invoke(main, [*map(str, words)])
    assert result.exit_code == exit_code, result.output
    return result.output


class Nodes:
    """`settings` are those of every node, unless `start` is given others."""

    def __init__(self, home, count=1, secret=SECRET, **settings):
        ports = Ports.free(count)
        self.home, self.running = home, {}
        self.peers = {f"n{number + 1}": f"{HOST}:{port}" for number, port in enumerate(ports.peer)}
        self.clients = {name: f"{HOST}:{port}" for name, port in zip(self.peers, ports.client, strict=True)}
        self.settings = {"secret": secret, "election_timeout_ms": 200 if count == 1 else 1_000} | settings
        self.access = ["--cluster", ",".join(f"{name}={peer}" for name, peer in self.peers.items())]
        if secret is not None:
            self.access += ["--secret-file", self.file("secret", secret)]

    def __enter__(self):
        self.start(*self.peers)
        return self

    def __exit__(self, *error):
        self.stop(*self.running)

    def file(self, name, content):
        (self.home / name).touch(0o600)
        (self.home / name).write_bytes(content)
        return self.home / name

    def start(self, *names, **settings):
        for name in names:
            places = {"name": name, "peer": self.peers[name], "client": self.clients[name], "cluster": self.peers}
            given = {key: value for key, value in (places | self.settings | settings).items() if value is not None}
            self.running[name] = node_at(self.home / name, **given)
            self.running[name].start(serving=False)
        for name in names:
            self.running[name].wait(DEADLINE_SECONDS)

    def stop(self, *names):
        for name in names:
            self.running.pop(name).close()

    def restart(self, name, **settings):
        self.stop(name)
        self.start(name, **settings)

    @property
    def any(self):
        return next(iter(self.running.values()))

    def leader(self):
        return wait_until("a leader", lambda: (name := self.any.status().leader) in self.running and name)

    def config(self, *words, exit_code=0):
        return command("config", *words, *self.access, exit_code=exit_code)

    def setting(self, name):
        [row] = json.loads(self.config("get", name, "--json"))
        return row

    def save(self, key):
        """Write `key`, and wait for its backup."""
        self.any.client.set(key, "1")
        self.any.client.wait_for_backup(timeout=DEADLINE_SECONDS)

    def is_healthy(self):
        return CliRunner().invoke(main, ["health", "--server", self.clients[self.leader()]]).exit_code == 0


def holds(location, key, *options):
    return f'"{key}"' in command("backup", "export", location, *options)
