"""Random requests with the commands and options that came after Redis 7.0 get the reply of Redis 8.8 or Valkey 9.1.

`NEWER_REDIS_SERVERS` lists the two programs, separated by a colon.
"""

import os
import random
from contextlib import ExitStack

import pytest

from tests.conformance.grammar import mutated
from tests.conformance.wire import connect_tcp, connect_unix
from tests.e2e.cluster import Cluster
from tests.kv.redis_server import RedisServer
from tests.scale import scaled

PROGRAMS = os.environ.get("NEWER_REDIS_SERVERS", "")
pytestmark = [pytest.mark.long, pytest.mark.skipif(not PROGRAMS, reason="NEWER_REDIS_SERVERS is not set")]

START = ("FLUSHALL", "SET a 1", "HSET h f 1 g 2", "ZADD z 1 f 2 g", "XADD x 1 f 1", "XADD x 2 f 2", "EXPIRE a 50000")
WORDS = {
    "KEY": ("a", "a", "b", "c", "h", "x"),
    "HASH": ("h", "h", "h", "i", "a"),
    "STREAM": ("x", "x", "y", "a"),
    "FIELD": ("f", "g", "e"),
    "VALUE": ("1", "2", "text"),
    "ID": ("+", "+", "$", "0", "1"),
    "EXPIRY": ("", "EX 100000", "px 200000000", "EXAT 9000000000", "PXAT 1", "EX 0", "EX -1", "KEEPTTL", "PERSIST"),
    "CONDITION": ("", "", "NX", "xx"),
    "FIELD_CONDITION": ("", "", "FNX", "fxx"),
}
FORMS = (
    "HSETEX HASH FIELD_CONDITION EXPIRY FIELDS 1 FIELD VALUE", "HGETDEL HASH FIELDS 2 FIELD FIELD",
    "HSETEX HASH EXPIRY FIELD_CONDITION FIELDS 2 FIELD VALUE FIELD VALUE", "HSETEX h EXPIRY FIELDS 1 FIELD 1 EXPIRY",
    "HGETEX HASH EXPIRY FIELDS 2 FIELD FIELD", "HGETEX h EXPIRY FIELDS 1 FIELD EXPIRY",
    "HEXPIRE h 70000 CONDITION FIELDS 2 FIELD FIELD", "HPERSIST h FIELDS 1 FIELD",
    "MSETEX 1 KEY VALUE EXPIRY CONDITION", "MSETEX 2 KEY VALUE KEY VALUE CONDITION EXPIRY", "MSETEX 1 a 1 EXPIRY EXPIRY",
    "SET KEY VALUE IFEQ VALUE EXPIRY", "DEL KEY", "ZRANK z FIELD WITHSCORE", "ZREVRANK z FIELD WITHSCORE",
    "XREAD STREAMS STREAM ID", "XREAD COUNT 2 STREAMS STREAM STREAM ID ID", "XADD STREAM 3-* f VALUE", "XDEL x VALUE",
)  # fmt: skip
PARSED_FIRST = (b"HEXPIRE", b"HGETDEL", b"HGETEX", b"HPERSIST")
"""Their argument errors take precedence over WRONGTYPE, as the reference says."""
CONTENTS = (
    "MGET a b c h x", *(f"TTL {key}" for key in "abch"), "HMGET h e f g", "HMGET i e f g", "HTTL h FIELDS 3 e f g",
    "EXISTS h i",
)  # fmt: skip


@pytest.fixture
def connections(tmp_path):
    """To raftkv, and then to each of the other servers."""
    with ExitStack() as stack:
        cluster = stack.enter_context(Cluster(tmp_path))
        made = [connect_tcp(cluster.address(cluster.wait_for_leader()))]
        for program in PROGRAMS.split(":"):
            server = RedisServer(tmp_path, program=program)
            stack.callback(server.close)
            made.append(connect_unix(str(server.path)))
        yield [stack.enter_context(connection) for connection in made]


def requests_in(lines):
    return [line.encode().split() for line in lines]


def draw(rng):
    [request] = requests_in([" ".join(rng.choice(WORDS.get(word, [word])) for word in rng.choice(FORMS).split())])
    return mutated(rng, request) if rng.random() < 0.15 else request


def agree(first, second):
    """Errors agree in their codes, because the servers word them differently. TTLs may differ by some seconds."""
    if first.is_error and second.is_error:
        return first.data.split()[0] == second.data.split()[0]
    if first.kind == second.kind == b":" and int(first.data) > 1_000:
        return abs(int(first.data) - int(second.data)) < 100
    if first.items and first.kind == second.kind and len(first.items) == len(second.items):
        return all(map(agree, first.items, second.items, strict=False))
    return first.raw == second.raw


def test_replies_and_contents_are_those_of_a_newer_server(connections):
    for seed in range(scaled(300)):
        rng, sent = random.Random(seed), []
        for connection in connections:
            connection.ask(*requests_in([f"HELLO {2 + seed % 2}", *START]))
        for _ in range(12):
            sent.append(draw(rng))
            ours, *theirs = (connection.ask(sent[-1], *requests_in(CONTENTS)) for connection in connections)
            if sent[-1][0] in PARSED_FIRST and ours[0].is_error and theirs[0][0].raw.startswith(b"-WRONGTYPE"):
                continue
            agreeing = [all(map(agree, ours, replies, strict=False)) for replies in theirs]
            assert any(agreeing), repr((sent, [b"".join(reply.raw for reply in side) for side in (ours, *theirs)]))
            if not all(agreeing):  # the servers differ from each other, and so may their data from here on
                break
