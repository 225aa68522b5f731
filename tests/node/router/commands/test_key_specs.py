"""Key specifications and COMMAND GETKEYS, for every command that the installed Redis also has."""

import shutil

import pytest

from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import Simple
from tests.kv.redis_server import RedisServer
from tests.node.router.commands.notation import bare, requests
from tests.node.router.harness import RouterHarness

SPECIAL = """
xread streams a 0 | xread count 2 block 0 STREAMS a b 0 $ | xread streams streams 0 | xread count 2 block 0
xreadgroup group g c streams a b > > | xreadgroup group streams streams noack streams a > | xread streams a b 0
sort a store b | sort a by store get store | sort a limit 0 1 store b store c | sort_ro a by x
set a b get | set a b nx | set a get | bitfield a get u8 0 | bitfield a get u8 0 incrby u8 0 1 | eval s 0
"""


@pytest.fixture(scope="module")
def redis_server(tmp_path_factory):
    """A single redis-server."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    server = RedisServer(tmp_path_factory.mktemp("redis"))
    yield server
    server.close()


def entries(reply):
    """Return the COMMAND entries by name, including those of subcommands."""
    return {one[0]: one for entry in reply for one in (entry, *entry[9])}


def without_notes(spec):
    """Drop Redis's prose from a key specification."""
    return spec[2:] if spec[0] == b"notes" else spec


def flat(value):
    """Turn maps into lists, as RESP2 does."""
    if isinstance(value, dict):
        return [flat(part) for pair in value.items() for part in pair]
    if isinstance(value, Simple):
        return value.text.encode()
    return list(map(flat, value)) if isinstance(value, list) else bare(value)


def test_key_specifications_are_those_of_redis(redis_server):
    """Positions and flags agree for every shared command and subcommand."""
    ours, theirs = entries(flat(RouterHarness().do("COMMAND")[0])), entries(flat(redis_server.ask([b"command"])))
    shared = ours.keys() & theirs.keys()
    assert len(shared) > 250
    assert {name: ours[name][8] for name in shared} == {
        name: [without_notes(spec) for spec in theirs[name][8]] for name in shared
    }


@pytest.mark.long
def test_the_keys_of_requests_are_those_of_redis(redis_server):
    """Each command gets its fewest arguments and more, as names and as numbers of keys."""
    harness = RouterHarness()
    ours, theirs = entries(flat(harness.do("COMMAND")[0])), entries(flat(redis_server.ask([b"command"])))
    asked = requests(SPECIAL)
    for name in sorted(ours.keys() & theirs.keys() - {b"bitfield"}):  # its flags depend on valid operations
        words, arity = name.split(b"|"), theirs[name][1]
        for count in {abs(arity), abs(arity) + 2} if ours[name][1] == arity and not theirs[name][9] else ():
            for filler in ([b"k%d" % n for n in range(9)], [b"2", b"1", b"a", b"b", b"c", b"d", b"e", b"f", b"g"]):
                asked.append(words + filler[: count - len(words)])
    differing = []
    for request in asked:
        for subcommand in (b"getkeys", b"getkeysandflags"):
            whole = [b"command", subcommand, *request]
            got, expected = flat(harness.do(whole)[0]), flat(redis_server.ask(whole))
            if got != expected and (request[0], len(request)) != (b"pfmerge", 2):  # valid, but Redis finds no key
                differing.append((b" ".join(whole), got, expected))
    assert not differing, "\n".join(map(str, differing))


def test_every_command_with_movable_keys_has_a_specification():
    """Cluster clients ask for the keys of exactly these commands."""
    described = entries(flat(RouterHarness().do("COMMAND")[0]))
    assert all(described[spec.name.encode()][8] for spec in SPECS.values() if "movablekeys" in spec.flags)


def test_wrapped_commands_have_the_keys_of_their_members():
    """Watched keys come first, and a member without keys adds none."""
    once, transaction = RouterHarness().do(
        "COMMAND GETKEYSANDFLAGS RAFTKV.ONCE s 1 0 GET a",
        "COMMAND GETKEYS RAFTKV.EXEC 1 w 7 3 SET a 1 1 DBSIZE 2 GET b",
    )
    assert (once, transaction) == ([[b"a", [Simple("RO"), Simple("access")]]], [b"w", b"a", b"b"])
