"""Tracking under random requests. A real Redis supplies the syntax of all commands, and the replies to CLIENT."""

import random

import pytest

from raftkv.codec.resp import encode_replies
from raftkv.kv.command import Kind, Trait
from raftkv.kv.commands.table import SPECS, find_spec, keys_of, parse_request
from raftkv.kv.replies import CommandError, Failure
from raftkv.kv.state.access_log import keys_read_by
from tests.conformance.grammar import Grammar, arguments_of
from tests.conformance.initial_keys import FURNITURE
from tests.node.router.caching_node import ALL, Caching

pytestmark = pytest.mark.long

OPTIONS = ["BCAST", "BCAST", "OPTIN", "optout", "NOLOOP", "PREFIX a", "PREFIX ab", "REDIRECT 99999", "REDIRECT x", "x"]
NOT_TRACKED = ("sort_ro", "xpending")
"""As in Redis, neither the keys that a pattern names nor consumer groups are tracked."""


def test_the_subcommands_reply_as_in_redis(server):
    rng, node = random.Random(1), Caching()
    node.run("CLIENT TRACKING OFF")
    with server.connection() as real:
        for _ in range(600):
            options = " ".join(rng.sample(OPTIONS, rng.randrange(3)))
            line = rng.choice([f"TRACKING ON {options}"] * 3 + [f"TRACKING OFF {options}", "CACHING yes", "CACHING NO"])
            lines = [f"CLIENT {line}", "CLIENT TRACKINGINFO", "CLIENT GETREDIR", "PING"]
            assert encode_replies(node.run(*lines), 2) == real.ask(*(one.encode().split() for one in lines)), line


@pytest.mark.sample(2)
@pytest.mark.parametrize("seed", range(20))
def test_a_reply_stays_true_until_one_of_its_keys_is_invalidated(server, seed):
    specs = [spec for spec in SPECS.values() if spec.kind is not Kind.CONNECTION and "blocking" not in spec.flags]
    grammar = Grammar(specs, arguments_of(server.ask([b"command", b"docs"])))
    rng, node, cache, compared = random.Random(seed), Caching(), {}, 0
    node.run(*FURNITURE, connection=2)
    for _ in range(500):
        request = grammar.request(rng)
        if (spec := find_spec(request[0])) not in specs:
            continue
        [reply] = node.run(request, connection=2)
        if spec.kind is Kind.WRITE:
            for push in node.take():
                cache = {read: kept for read, kept in cache.items() if push != ALL and push[1][0] not in kept[0]}
            assert {read: (kept[0], *node.run([*read], connection=2)) for read, kept in cache.items()} == cache, request
            compared += len(cache)
        elif isinstance(reply, Failure) or spec.traits & Trait.VOLATILE or spec.name in NOT_TRACKED:
            continue
        elif keys := keys_of(spec, request):
            scripted = [b"EVAL_RO", b"redis.call(unpack(ARGV))", b"0", *request]
            node.run(rng.choice([request, scripted]))
            cache[tuple(request)] = keys, reply
    assert compared > 100


def test_every_read_of_a_key_counts_as_a_lookup(server):
    """That is how a node knows that a script has read something."""
    specs = [spec for spec in SPECS.values() if spec.kind is Kind.READ and "blocking" not in spec.flags]
    grammar = Grammar(specs, arguments_of(server.ask([b"command", b"docs"])))
    rng, node, uncounted = random.Random(1), Caching(), {}
    node.run(*FURNITURE, connection=2)
    for _ in range(1_500):
        request, before = grammar.request(rng), node.replica.machine.local.lookups
        if (spec := find_spec(request[0])) in specs:
            replies = node.run("MULTI", request, "EXEC", connection=2)[-1]
            has_read = isinstance(replies, list) and getattr(replies[0], "code", "") != "ERR" and keys_of(spec, request)
            if has_read and node.replica.machine.local.lookups == before:
                uncounted[spec.name] = request
    assert not uncounted


def test_the_keys_of_a_recorded_read_are_those_of_its_request(server):
    specs = [spec for spec in SPECS.values() if spec.kind is Kind.READ and spec.name not in NOT_TRACKED]
    grammar = Grammar(specs, arguments_of(server.ask([b"command", b"docs"])))
    rng, compared = random.Random(1), set()
    for _ in range(5_000):
        request = grammar.request(rng)
        try:
            read = parse_request(request, lambda: 0, rng.randrange(2))
        except CommandError:
            continue
        if (
            (spec := find_spec(request[0])) in specs
            and read.kind is Kind.READ
            and not (spec.subcommands or spec.find_keys)
        ):
            assert set(keys_read_by(read)) == set(keys_of(spec, request)), request
            compared.add(spec.name)
    assert len(compared) > 60
