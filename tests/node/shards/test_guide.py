"""Follows docs/operations/sharding.md, with its commands as they are printed, but on loopback and without systemd."""

import json
import re
import shlex
import shutil
import subprocess
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, chdir, suppress
from pathlib import Path

import pytest

import raftkv
from raftkv.net.loopback import Ports
from raftkv_cli.polling import wait_until
from tests.deploy.manual import step
from tests.node.shards.commands import run
from tests.ports import free_base

INIT, ADD, HEALTH = (step("sharding", "Add a group", words) for words in ("init", "shard add", "health"))
RESTORE, RESUME = (step("sharding", "Restore all groups", words) for words in ("backup restore", "shard resume"))
NODE = "raftkv node --config prod/n4/raftkv.toml"
CLIENT = "--config", "prod/client.toml"
CONFIG = " ".join(CLIENT)
"""Stands for the RAFTKV_CONFIG of the runbooks."""
DEADLINE_S = 120


class Site:
    """Nine machines. The page's 10.0.0.K is the loopback address with the ports of nK."""

    def __init__(self, stack):
        self.ports, self.stack, self.nodes = Ports.from_base(free_base(), 9), stack, {}

    def words(self, line, shift=0):
        """Return the arguments of a command. `shift` takes it from the page's n4, n5 and n6 to other nodes."""
        line = line.replace("\\\n", "")
        line = re.sub(r"(\bn|10\.0\.0\.)([456])\b", lambda found: f"{found[1]}{int(found[2]) + shift}", line)

        def address(found):
            return f"127.0.0.1:{(self.ports.peer if found[2] == ':7101' else self.ports.client)[int(found[1]) - 1]}"

        return shlex.split(re.sub(r"10\.0\.0\.(\d)(:\d+)?", address, line), comments=True)[1:]

    def run(self, line, shift=0, typed=None):
        return run(None, *self.words(line, shift), typed=typed)

    def start(self, *numbers):
        for number in numbers:
            command = [sys.executable, "-m", "raftkv_cli", *self.words(NODE, number - 4), "--stop-at-end-of-input"]
            with open(f"n{number}.log", "ab") as log:
                self.nodes[number] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log)
            self.stack.enter_context(self.nodes[number])
            self.stack.callback(self.nodes[number].kill)

    def await_first_start(self, *numbers):
        """`shard add` waits only briefly for new nodes, and a busy machine can spend that time on starting Python."""
        logs = [Path(f"n{number}.log") for number in numbers]
        wait_until("the new nodes", lambda: all("node_listening" in log.read_text() for log in logs), DEADLINE_S)

    def voters(self):
        """Return the voters that count in each group."""
        with suppress(AssertionError):
            health = json.loads(run(None, "health", "--json", *CLIENT))
            return sorted(one["counting_voters"] for one in health.get("groups", {"": health}).values())
        return []

    def await_voters(self, *groups):
        wanted = sorted([f"n{number}" for number in group] for group in groups)
        wait_until(f"the voters {wanted}", lambda: self.voters() == wanted, DEADLINE_S)

    def connect(self):
        password, servers = Path("prod/password").read_text().strip(), f"127.0.0.1:{self.ports.client[0]}"
        return raftkv.connect(f"raftkvs://:{password}@{servers}?tls_ca=prod/ca.crt", timeout=DEADLINE_S)


def write(client, prefix, stop):
    """Increment 200 counters in turn until `stop`, and return how often each was."""
    counts = Counter()
    while not stop.wait(0.01):
        key = f"{prefix}{counts.total() % 200}"
        counts[key] += 1
        assert client.incr(key) == counts[key]
    return counts


def backups_since(moment_ms):
    """Return a scheduled backup of each group that has one from after `moment_ms`."""
    found = {}
    for path in Path("backups").glob("*/manifest.json"):
        with suppress(OSError, ValueError):  # it is being written or deleted
            source = json.loads(path.read_text())["backup"]["source"]
            if source["created_ms"] > moment_ms:
                found[source["shards"]["group"]] = path.parent
    return found


@pytest.mark.exhaustive
def test_a_secure_cluster_grows_to_three_groups_under_writes_and_is_restored(tmp_path):
    """All data directories are lost. The scheduled backups bring back every key."""
    with chdir(tmp_path), ExitStack() as stack:
        site = Site(stack)
        site.run("raftkv init prod --node n1=10.0.0.1 --node n2=10.0.0.2 --node n3=10.0.0.3")
        for path in Path("prod").glob("n*/raftkv.toml"):
            path.write_text(f'backup_to = "{tmp_path / "backups"}"\nbackup_every_ms = 5000\n{path.read_text()}')
        site.start(1, 2, 3)
        site.run("raftkv bootstrap --config prod/operator.toml")
        site.await_voters((1, 2, 3))
        expected, stop = {f"order:{number}": "x" * 100 for number in range(1000)}, threading.Event()
        with site.connect() as client, ThreadPoolExecutor() as pool:
            client.mset(expected)
            writers = [pool.submit(write, client, prefix, stop) for prefix in ("a:", "b:")]
            try:
                for shift in 0, 3:
                    site.run(INIT, shift)
                    site.start(4 + shift, 5 + shift, 6 + shift)
                    site.await_first_start(4 + shift, 5 + shift, 6 + shift)
                    site.run(f"{ADD} {CONFIG} --pause 60", shift, typed="y\n")  # the machine may be busy
                    wait_until("health", site.voters, DEADLINE_S)
                    site.run(f"{HEALTH} {CONFIG}")
            finally:
                stop.set()
            expected |= {key: str(count) for writer in writers for key, count in writer.result().items()}
        site.await_voters((1, 2, 3), (4, 5, 6), (7, 8, 9))
        groups = json.loads(run(None, "shard", "list", "--json", *CLIENT))
        now_ms = 1000 * time.time()
        wait_until("a backup of each group", lambda: len(backups_since(now_ms)) == 3, DEADLINE_S)

        for number, process in site.nodes.items():
            process.kill()
            process.wait()
            shutil.rmtree(f"prod/n{number}/data")
        site.start(*site.nodes)
        home, other = RESTORE.replace("s3://backups/raftkv", str(tmp_path / "backups")).replace("\\\n", "").splitlines()
        for group in groups:
            command = home if group["name"] == "home" else other.replace("GROUP", group["name"])
            site.run(f"{command} --yes --timeout {DEADLINE_S}", int(group["nodes"][0][1:]) - 4)
        site.run(f"{RESUME} {CONFIG}".replace(",", ",10.0.0.7:7001,"))
        site.await_voters((1, 2, 3), (4, 5, 6), (7, 8, 9))
        lines = map(json.loads, run(None, "export", *CLIENT).splitlines()[1:-1])
        assert sorted((line["key"], line["value"]) for line in lines) == sorted(expected.items())
