"""Keyspace notifications are those of a real redis-server: the same messages in the same order, after every request."""

import random
import shlex

import pytest

from raftkv.kv.commands.table import SPECS
from tests.conformance.differences import CORRECTED, is_nondeterministic, name_of
from tests.conformance.grammar import Grammar, arguments_of
from tests.conformance.initial_keys import FURNITURE
from tests.conformance.wire import connect_unix
from tests.node.router.notifying_node import SUBSCRIBER, NotifyingNode


class Pair:
    """A writer and a subscriber of all notifications, on a router and on Redis."""

    def __init__(self, writer, subscriber, flags):
        self.node = NotifyingNode()
        self._writer, self._subscriber = writer, subscriber
        self.check([b"flushall"], [b"config", b"set", b"notify-keyspace-events", flags], listen=False)
        subscriber.ask([b"psubscribe", b"__key*"])
        self.node.run("PSUBSCRIBE __key*", connection=SUBSCRIBER)
        self.names = set()

    def check(self, *requests, listen=True):
        """Send the requests to both, and compare the messages that follow."""
        node = self.node
        seen = len(node.answers(SUBSCRIBER))
        self._writer.ask(*requests)
        node.ask(*requests)
        for _ in requests:
            node.settle()
            node.confirm()
            while node.replica.slow:
                command, done = node.replica.slow.pop()
                done(node.replica.machine.view().read(command))
        node.settle()
        assert not node.router.counts().held, requests
        if listen:
            ours = [tuple(push.messages[0][2:]) for push in node.answers(SUBSCRIBER)[seen:]]
            assert ours == self._messages(), requests
            self.names |= {message for channel, message in ours if channel.startswith(b"__keyspace")}

    def _messages(self):
        found = []
        [reply] = self._subscriber.ask([b"ping"])
        while reply.items[0].data == b"pmessage":
            found.append((reply.items[2].data, reply.items[3].data))
            reply = self._subscriber.receive()
        return found


@pytest.fixture
def connect(server):
    """Return a function that makes a `Pair` with the given flags."""
    with connect_unix(str(server.path)) as writer, connect_unix(str(server.path)) as subscriber:
        yield lambda flags: Pair(writer, subscriber, flags)
        writer.ask([b"config", b"set", b"notify-keyspace-events", b""])


LEFT_OUT = {*CORRECTED, "multi", "watch", *(name for name, spec in SPECS.items() if "blocking" in spec.flags)}

SCRIPT = """
set s 1; set s 2 ex 1000; set s 3 keepttl; set s 4 nx; setex s 1000 5; getset s 6; mset s 1 t 2; msetnx u 1 v 2; incr s
decrby s 2; incrbyfloat s 1.5; append s 0; setrange s 0 9; setrange none 0 ""; getex s ex 1000; getex s persist; getdel u
setbit b 1 1; setbit b 1 1; bitop and c b; bitop and c none; bitfield b set u8 0 7; pfadd p x; pfadd p x; pfmerge q p
expire s 1000; persist s; persist s; expire v -1; rename s r; renamenx r t; copy r s; copy r s db 3; move r 3; del s t x
hset h a 1 b 2; hsetnx h a 1; hincrby h a 1; hincrbyfloat h a 0.5; hdel h a; hdel h none; hdel h b
rpush l a b c d e f; lpush l z; lpop l; rpop l; lset l 0 y; linsert l before y x; lrem l 0 x; ltrim l 0 -1; ltrim l 0 3
lmove l m left right; rpoplpush m m; blpop m 0; sort l alpha store m; sort none store m; lmpop 1 l left count 9
sadd e a b; sadd e a; smove e f a; sinterstore g e e; sunionstore g e f; sdiffstore g e e; srem e b; spop f
zadd z 1 a 2 b 3 c 4 d 5 e 6 f; zadd z 1 a; zincrby z 1 a; zrem z a; zunionstore y 1 z; zinterstore y 1 z; zdiffstore y 1 z
zrangestore y z 0 0; zpopmax y; zpopmin z; zremrangebyrank z 0 0; zremrangebyscore z 4 4; zremrangebylex z - +
geoadd p 1 1 a; geoadd p 1 1 a; georadius p 1 1 9 m store q; georadius p 1 1 9 m; georadius p 2 2 9 m storedist q
geosearchstore q p frommember a byradius 1 m; geosearchstore q none frommember a byradius 1 m
xadd x 1-1 f v; xadd x maxlen 1 2-1 f v; xgroup create x g 0; xgroup createconsumer x g c; xgroup setid x g 0
xreadgroup group g d streams x >; xclaim x g e 0 2-1; xack x g 2-1; xgroup delconsumer x g c; xgroup delconsumer x g c
xsetid x 5-5; xdel x 2-1; xadd x 6-1 f v; xtrim x maxlen 0; xgroup destroy x g; xgroup create w g 0 mkstream
select 3; set s 1; swapdb 0 3; set s 2; move s 0; multi; incr n; select 0; incr n; lpush n x; exec; flushall
"""


@pytest.mark.parametrize("flags", [b"KEAn", b"Kl", b"Eg$", b"A"])
def test_each_kind_of_write_has_the_events_of_redis(connect, flags):
    """The flags select channels and classes alike."""
    pair = connect(flags)
    for line in SCRIPT.strip().replace("\n", ";").split(";"):
        pair.check([word.encode() for word in shlex.split(line)])
    assert len(pair.names) >= {b"KEAn": 55, b"Kl": 9}.get(flags, 0)


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 12))])
def test_random_requests_have_the_events_of_redis(connect, server, seed):
    """Valid and invalid requests for every command, on keys of every type."""
    pair, rng = connect(b"KEAn"), random.Random(seed)
    grammar = Grammar(list(SPECS.values()), arguments_of(server.ask([b"command", b"docs"])))
    for _ in range(6):
        pair.check([b"select", b"%d" % rng.randrange(2)], [b"flushall"], *FURNITURE)
        for request in (grammar.request(rng) for _ in range(60)):
            if not is_nondeterministic(request) and name_of(request) not in LEFT_OUT:
                pair.check(request)
    assert pair.names
