"""Consumer group commands give the same reply bytes as a real redis-server, in RESP2 and RESP3.

Skipped if redis-server is not installed. Times differ between the two, so only their position in a reply is compared.
"""

import random
import re

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.commands.table import SPECS
from raftkv.node.router.frontend.commands.command import describe
from tests.kv.commands.stream_arguments import (
    parsed,
)
from tests.kv.commands.stream_group_requests import (
    Words,
    request,
)
from tests.kv.driver import Driver
from tests.kv.redis_server import RedisServer
from tests.scale import scaled

NAMES = (
    "xreadgroup xack xpending xclaim xautoclaim xsetid "
    "xgroup|create xgroup|setid xgroup|destroy xgroup|createconsumer xgroup|delconsumer xinfo|stream xinfo|groups xinfo|consumers"
)


TIMES = {
    b"xpending": rb"(\*4\r\n\$\d+\r\n[\d-]+\r\n\$\d+\r\n[a-z]*\r\n):\d+",
    b"xinfo": rb"(\$4\r\nidle\r\n|\$9\r\nseen-time\r\n|\$\d+\r\n\d+-\d+\r\n(?:\$\d+\r\n[a-z]*\r\n)?):\d+",
}
"""What comes before a time in the reply to a command."""


def without_times(args: Words, wire: bytes) -> bytes:
    """A reply, with each time in it taken for the same."""
    before = TIMES.get(args[0].lower())
    return wire if before is None else re.sub(before, rb"\1:time", wire)


def prepared(server: RedisServer) -> Driver:
    """A machine and the server, each with a text and nothing else."""
    driver = Driver()
    for args in ([b"flushall"], [b"set", b"text", b"1"]):
        server.ask(args)
        driver.run(args)
    return driver


@pytest.mark.parametrize("seed", range(8))
@pytest.mark.long
def test_replies_are_those_of_redis(server: RedisServer, seed: int) -> None:
    """Random requests, right and wrong, get the same bytes from both, in RESP2 and in RESP3."""
    rng = random.Random(seed)
    protocol = 2 + seed % 2
    server.wire([b"hello", b"%d" % protocol])
    driver = prepared(server)
    done: list[Words] = []
    for _ in range(scaled(3000)):
        args = request(rng)
        done.append(args)
        if args[:2] in ([b"xgroup", b"help"], [b"xinfo", b"help"]):
            continue
        expected, got = server.wire(args), encode_reply(driver.run(args), protocol)
        assert without_times(args, got) == without_times(args, expected), done[-30:]


@pytest.mark.parametrize("name", NAMES.split())
def test_the_table_says_what_redis_says(server: RedisServer, name: str) -> None:
    """Arity, flags, keys, categories and tips, also of what is in a container."""
    server.wire([b"hello", b"2"])
    [expected] = parsed(server.wire([b"command", b"info", name.encode()]))
    first, _, second = name.partition("|")
    one = next((each for each in SPECS[first].subcommands if each.name == second), None)
    [got] = parsed(encode_reply([describe(SPECS[first], one)], 2))
    for reply in (expected, got):
        assert isinstance(reply[6], list)
        reply[6].sort()
    assert got[:8] == expected[:8]
