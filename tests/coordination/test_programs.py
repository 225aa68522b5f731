"""`raftkv lock`, `elect` and `watch`, the examples and the guide, as real processes."""

import json
import os
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

import raftkv
from tests.coordination.conftest import DEADLINE_S, queue_of, revoke_holder, until

pytestmark = pytest.mark.long

ROOT = Path(__file__).resolve().parents[2]
STUBBORN = ("sh", "-c", "trap '' TERM; sleep 120 & echo started; wait")
"""It has a child, and both ignore SIGTERM. Their standard output ends only once both are gone."""


@pytest.fixture
def python(node):
    """Return a function that starts a Python process. Those that are still running are killed after the test."""
    started = []

    def start(*arguments):
        environment = {**os.environ, "RAFTKV_SERVER": node.url, "RAFTKV_URL": node.url}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        command = [sys.executable, *map(str, arguments)]
        started.append(subprocess.Popen(command, env=environment, start_new_session=True, **pipes))
        return started[-1]

    yield start
    for process in started:
        process.kill()
        with suppress(ValueError):
            process.communicate(timeout=DEADLINE_S)


@pytest.fixture
def cli(python):
    """Return a function that starts a `raftkv` command."""
    return lambda *arguments: python("-m", "raftkv_cli", *arguments)


def finish(process):
    """Return the exit code and the rest of the output."""
    output, _ = process.communicate(timeout=DEADLINE_S)
    return process.returncode, output


def test_lock_passes_the_token_and_returns_the_exit_code(cli, client, name):
    """A busy lock and a missing program have exit codes of their own."""
    with raftkv.Lock(client, name) as held:
        assert finish(cli("lock", name, "--timeout", 0, "--", "echo", "ran")) == (4, "")
        assert finish(cli("lock", name, "--", "no-such-program")) == (127, "")
        waiter = cli("lock", name, "--", "sh", "-c", "echo $RAFTKV_LOCK_NAME $RAFTKV_LOCK_TOKEN; exit 7")
        until("the request", lambda: queue_of(client, name) == (1, 1))
    assert finish(waiter) == (7, f"{name} {held.token + 1}\n")
    assert queue_of(client, name) == (0, 0)


def test_a_signal_reaches_the_command_or_withdraws_the_request(cli, client, name):
    """Neither process leaves anything in the queue."""
    holder = cli("lock", name, "--", "sh", "-c", "trap 'exit 9' TERM; echo started; while :; do sleep 1; done")
    assert holder.stdout.readline() == "started\n"
    waiter = cli("lock", name, "--", "echo", "ran")
    until("the request", lambda: queue_of(client, name) == (1, 1))
    waiter.terminate()
    assert finish(waiter) == (128 + signal.SIGTERM, "")
    assert queue_of(client, name) == (1, 0)
    holder.terminate()
    assert finish(holder) == (9, "")
    assert queue_of(client, name) == (0, 0)


@pytest.mark.parametrize("fault", ["lost", "killed", "paused"])
def test_the_command_does_not_outlive_the_lock(cli, client, name, fault):
    """Its children are stopped too, even while `raftkv lock` itself cannot act."""
    if fault == "paused" and not Path("/proc").exists():
        pytest.skip("finds the children in /proc")
    holder = cli("lock", name, "--ttl", 2, "--kill-after", 0.1, "--", *STUBBORN)
    assert holder.stdout.readline() == "started\n"
    if fault == "lost":
        revoke_holder(client, name)
    elif fault == "killed":
        holder.kill()
    else:
        children = Path(f"/proc/{holder.pid}/task/{holder.pid}/children").read_text().split()
        holder.send_signal(signal.SIGSTOP)
        until("the end", lambda: all(") Z " in Path(f"/proc/{pid}/stat").read_text() for pid in children))
        holder.send_signal(signal.SIGCONT)
    assert finish(holder) == (-signal.SIGKILL if fault == "killed" else 3, "")


def test_elect_campaigns_shows_and_observes(cli, client, name):
    """A leader that is terminated resigns, and the next candidate runs its command."""
    assert finish(cli("elect", name)) == (4, "")
    assert finish(cli("elect", name, "--", "echo", "no value")) == (2, "")
    observer = cli("elect", name, "--observe", "--json")
    assert json.loads(observer.stdout.readline()) == {"token": None, "value": None}
    first = cli("elect", name, "host a")
    token = json.loads(observer.stdout.readline())["token"]
    assert first.stdout.readline() == f'{token} "host a"\n' == finish(cli("elect", name))[1]
    second = cli("elect", name, "b", "--", "echo", "leading")
    until("the campaign", lambda: queue_of(client, name) == (1, 1))
    first.terminate()
    assert finish(second) == (0, "leading\n")


def test_watch_prints_each_change(cli, client, name):
    """Binary values are quoted, or in JSON, encoded."""
    registry = raftkv.Registry(client)
    revision = registry.put(name, b"\xff\n")
    plain, as_json = (cli("watch", name, "--since", revision - 1, *more) for more in ((), ("--json",)))
    assert plain.stdout.readline() == f'{revision} put {name} "\\xff\\n"\n'
    assert json.loads(as_json.stdout.readline())["value_base64"] == "/wo="
    registry.delete(name)
    assert plain.stdout.readline() == f"{revision + 1} delete {name}\n"


def test_discovery_drops_a_killed_instance(python):
    """The follower lists an instance while it lives."""
    follower = python(ROOT / "examples/discovery.py", "follow")
    assert follower.stdout.readline() == "instances:\n"
    instance = python(ROOT / "examples/discovery.py", "serve", "a:80")
    assert follower.stdout.readline() == "instances: a:80\n"
    instance.kill()
    assert follower.stdout.readline() == "instances:\n"


def test_a_paused_leader_reuses_no_invoice_number(python, client):
    """The standby takes over, and the old leader stands by when it wakes up."""
    first = python(ROOT / "examples/leader.py", "a")
    until("an invoice", lambda: client.llen("invoices"))
    python(ROOT / "examples/leader.py", "b")
    first.send_signal(signal.SIGSTOP)
    until("the takeover", lambda: client.lrange("invoices", -1, -1)[0].endswith(b"b"))
    first.send_signal(signal.SIGCONT)
    assert "a stands by\n" in first.stdout
    numbers = [int(invoice.split()[0]) for invoice in client.lrange("invoices", 0, -1)]
    assert numbers == list(range(1, len(numbers) + 1))
