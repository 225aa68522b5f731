"""Concurrent clients of three nodes get the invalidations that a real Redis sends for the same commands.

Redis executes them one at a time. Where the order matters, each increments a counter, which shows the cluster's order.
The commands avoid the exceptions that docs/reference/redis.md lists.
"""

import itertools
import os
import random
import shutil
import socket
from contextlib import ExitStack, closing
from functools import partial

import hiredis
import pytest

from raftkv.testing import Cluster
from tests.kv.redis_server import RedisServer
from tests.waiting import DEADLINE_SECONDS, wait_until

pytestmark = pytest.mark.long

PROGRAMS = ["redis-server", *filter(None, os.environ.get("NEWER_REDIS_SERVERS", "").split(":"))]
MODES = ["", "OPTIN", "OPTOUT", "BCAST", "BCAST PREFIX s PREFIX h:1"]
OPTIONS = [f"ON {mode} {flag}" for mode in MODES for flag in ("", "NOLOOP")] + ["OFF", "ON REDIRECT"]
READS = {"s": ["GET", "STRLEN", "EXISTS"], "h": ["HGETALL", "HLEN"], "l": ["LLEN", "TYPE"]}
WRITES = {
    "s": ["SET {} 1", "INCR {}", "SET {} 2 NX", "DEL {}", "EXPIRE {} 9000", "SET {} 3 EX 9000"],
    "h": ["HINCRBY {} f 1", "HDEL {} f", "HSETNX {} g 1", "DEL {}"],
    "l": ["RPUSH {} a", "LPOP {}"],
}
SHARED = [f"{kind}:{number}" for kind in READS for number in range(10)]
SCRIPT = """
for _, line in ipairs(ARGV) do
    local words = {}
    for word in line:gmatch('%S+') do words[#words + 1] = word end
    redis.call(unpack(words))
end
return {redis.call('INCR', 'order')}"""


class Client:
    """A RESP3 connection that collects its invalidations, also if it redirects them to a second one."""

    def __init__(self, stack, family, address, options="OFF"):
        self._socket = stack.enter_context(socket.socket(family))
        self._socket.settimeout(DEADLINE_SECONDS)
        self._socket.connect(address)
        self._reader = hiredis.Reader()
        self._invalidated = set()
        self._receiver = self
        if options.endswith("REDIRECT"):
            self._receiver = Client(stack, family, address)
            options += f" {self._receiver.ask(['CLIENT ID'])}"
        self.ask(["HELLO 3", f"CLIENT TRACKING {options}"])

    def send(self, lines):
        requests = [line.split() if isinstance(line, str) else line for line in lines]
        self._socket.sendall(b"".join(hiredis.pack_command(tuple(request)) for request in requests))

    def last_reply(self, count):
        while count:
            while (reply := self._reader.gets()) is False:
                data = self._socket.recv(1 << 16)
                assert data
                self._reader.feed(data)
            assert not isinstance(reply, Exception)
            if isinstance(reply, list) and reply[:1] == [b"invalidate"]:
                self._invalidated.update(reply[1] or [None])
            else:
                count -= 1
        return reply

    def ask(self, lines):
        self.send(lines)
        return self.last_reply(len(lines))

    def take_invalidated(self):
        receiver = self._receiver
        receiver.ask(["EXISTS unused"])  # its node has then applied all writes
        receiver.ask(["PING"])
        taken, receiver._invalidated = receiver._invalidated, set()
        return taken


def caching(rng, options):
    if "OPT" not in options or rng.random() < 0.5:
        return []
    return ["CLIENT CACHING YES" if "OPTIN" in options else "CLIENT CACHING NO"]


def read_of(rng, key):
    return f"{rng.choice(READS[key[0]])} {key}"


def write_of(rng, key):
    return rng.choice(WRITES[key[0]]).format(key)


def reads(rng, number, options):
    return [*caching(rng, options), read_of(rng, rng.choice(SHARED))]


def pipelines(rng, number, options):
    """Plain commands whose order between clients does not matter: on private keys, and SETs of shared ones."""
    if rng.random() < 0.2 and ("NOLOOP" not in options or "BCAST" in options):
        return [f"SET s:{rng.randrange(10)} 1"]
    key = f"{rng.choice('shl')}:of:{number}"
    return [*caching(rng, options), *(rng.choice((read_of, write_of))(rng, key) for _ in range(3))]


def commands_on(rng, keys, options):
    """Return CLIENT CACHING, if any, and the commands of a transaction or script."""
    lines = []
    for key in rng.choices(keys, k=rng.randint(1, 4)):
        lines.append(rng.choice((read_of, write_of))(rng, key))
        if "NOLOOP" in options:  # otherwise Redis stops tracking the key after the client's own write
            lines.append(read_of(rng, key))
    if "NOLOOP" in options:
        return ["CLIENT CACHING YES"] if "OPTIN" in options else [], lines
    return caching(rng, options), lines


def transactions_and_scripts(rng, number, options, *, declares):
    if rng.random() < 0.5 or ("BCAST" in options and "NOLOOP" in options):
        first, lines = commands_on(rng, rng.sample(SHARED, 2), options)
        return [*first, "MULTI", *lines, "INCR order", "EXEC"]
    keys = rng.sample(SHARED, 1 if declares else 2)
    first, lines = commands_on(rng, keys, options)
    declared = ["1", *keys] if declares else ["0"]
    return [*first, ["EVAL", SCRIPT, *declared, *lines]]


def expiries(rng, number, options):
    key = f"s:expiring:{number}:{rng.random()}"
    return [*caching(rng, options), "MULTI", f"SET {key} 1 PX {rng.randint(5, 20)}", f"GET {key}", "EXEC"]


def run_on_both(ours, theirs, plans, *, ordered):
    """`plans` has a list of operations for each client. An operation is a list of requests."""
    for client, plan in zip(ours, plans, strict=True):
        client.send(itertools.chain(*plan))
    done = []
    for client, real, plan in zip(ours, theirs, plans, strict=True):
        done += [(client.last_reply(len(operation)), real, operation) for operation in plan]
    if ordered:
        done.sort(key=lambda one: one[0][-1])
    for _, real, operation in done:
        real.ask(operation)


def wait_for_expiry(client, plans):
    keys = [operation[-2].split()[1] for operation in itertools.chain(*plans)]
    wait_until("the keys to expire", lambda: not client.ask([["EXISTS", *keys]]))


@pytest.mark.parametrize("program", PROGRAMS, ids=range(len(PROGRAMS)))
@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 8))])
def test_each_client_gets_the_invalidations_that_redis_sends(program, seed, tmp_path):
    if not shutil.which(program):
        pytest.skip("redis-server is not installed")
    rng, all_options, compared = random.Random(seed), OPTIONS * 2, 0
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(emulate_redis="7.4"))
        real = stack.enter_context(closing(RedisServer(tmp_path, program=program)))
        ports = [int(node.url.partition("?")[0].rpartition(":")[2]) for node in cluster.nodes]
        ours = [Client(stack, socket.AF_INET, ("127.0.0.1", rng.choice(ports)), options) for options in all_options]
        theirs = [Client(stack, socket.AF_UNIX, str(real.path), options) for options in all_options]
        atomic = partial(transactions_and_scripts, declares=program == PROGRAMS[0])  # 7.0 tracks only declared keys
        for phase in [reads, pipelines, atomic, expiries, atomic] * 6:
            plans = [[phase(rng, *client) for _ in range(rng.randrange(4))] for client in enumerate(all_options)]
            run_on_both(ours, theirs, plans, ordered=phase is atomic)
            if phase is expiries:
                wait_for_expiry(ours[OPTIONS.index("OFF")], plans)
                wait_for_expiry(theirs[OPTIONS.index("OFF")], plans)
            for client, other, options, plan in zip(ours, theirs, all_options, plans, strict=True):
                expected = other.take_invalidated()
                assert client.take_invalidated() == expected, (options, plan)
                compared += len(expected)
    assert compared > 1_000
