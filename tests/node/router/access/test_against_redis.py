"""ACL SETUSER, DRYRUN, CAT and logins, compared with a real Redis."""

import shutil
import tempfile
from pathlib import Path

import pytest

from raftkv.codec.resp import encode_reply
from raftkv.kv.command import CATEGORIES
from raftkv.kv.commands.table import SPECS
from tests.kv.redis_server import RedisServer
from tests.node.router.access.users import Users

pytestmark = pytest.mark.skipif(shutil.which("redis-server") is None, reason="redis-server is not installed")

WITH_OPTIONS = """
    set k1 v get | set k1 v nx | set k1 get | bitfield k1 get u8 0 | bitfield k1 set u8 0 1 | bitop and k1 k2 k3
    bitfield k1 get u8 0 incrby u8 0 1 | sort k1 store k2 | sort k1 by w* get x limit 0 1 store k3 store k2
    sort k1 by store get k2 | sort_ro k1 by w* | xread count 1 streams k1 k2 0 0 | xreadgroup group g c streams k1 k2 > >
    xreadgroup group streams c noack streams k2 > | eval s 2 k1 k2 k3 | evalsha s 0 k1 | eval_ro s 1 k2
    fcall f 2 k1 k2 k3 | fcall_ro f 1 k2
    evalsha_ro s 1 k1 | lmpop 2 k1 k2 left | blmpop 0 2 k1 k2 left | zmpop 2 k1 k2 min | bzmpop 0 2 k1 k2 min
    sintercard 2 k1 k2 | zdiff 2 k1 k2 | zinter 2 k1 k2 | zunion 2 k1 k2 | zintercard 2 k1 k2 | zdiffstore k1 2 k2 k3
    zinterstore k1 2 k2 k3 | zunionstore k1 2 k2 k3 | psubscribe k* | psubscribe k1 k2 | select 0 | select 1
"""
PERMISSIONS = [
    "+@all ~* &*",
    "+@all",
    "+@all ~k1 &k1",
    "+@all %R~* &k*",
    "+@all %W~k*",
    "+@all %R~k1 %W~k[23]",
    "+@all %W~k1 %R~k2 %R~k3",
    "+@all ~k1 %W~k2 (+@read ~k*) (+@pubsub &k2)",
    "+@all -@dangerous -client +client|id -select +select|0 +config|get ~* &*",
    "+@read -@fast +get +xinfo -xinfo|groups ~* &*",
    *(f"+@{category} ~* &*" for category in CATEGORIES),
]


@pytest.fixture(scope="module")
def redis():
    with tempfile.TemporaryDirectory() as directory:
        server = RedisServer(Path(directory))
        yield server
        server.close()


def shared_names(redis):
    """Return the commands and subcommands that both servers have."""
    theirs = set(redis.ask([b"COMMAND", b"LIST"]))
    ours = {spec.name: spec for spec in SPECS.values() if not spec.subcommands}
    ours |= {f"{spec.name}|{one.name}": one for spec in SPECS.values() for one in spec.subcommands}
    return {name: entry for name, entry in ours.items() if name.encode() in theirs}


def requests(redis):
    """Return a request for each shared command, and more where options decide what the keys are."""
    shared = shared_names(redis)
    found = [line.split() for line in WITH_OPTIONS.replace("\n", "|").split("|") if line.strip()]
    found = [words for words in found if words[0] in shared]
    for name, entry in shared.items():
        if not entry.counted_keys and name not in ("xread", "xreadgroup"):
            words = name.split("|")
            count = abs(entry.arity) + (2 if entry.last_key < 0 else 0) - len(words)
            found.append(words + [f"k{number}" for number in range(1, count + 1)])
    assert {name.partition("|")[0] for name in shared} == {words[0] for words in found}
    return [[word.encode() for word in words] for words in found]


def compare(redis, harness, asked):
    """Assert that both servers give the same bytes for each request."""
    ours = [encode_reply(harness.run(request)[0], 2) for request in asked]
    differing = [
        (one, mine, theirs) for one, mine in zip(asked, ours, strict=True) if mine != (theirs := redis.wire(one))
    ]
    assert not differing


@pytest.mark.parametrize("rules", PERMISSIONS)
@pytest.mark.long
def test_dry_run_decides_every_command_as_redis_does(redis, rules):
    """The decision, and the command, key or channel that it names, are those of Redis."""
    setting = [b"ACL", b"SETUSER", b"u", b"reset", *rules.encode().split()]
    compare(redis, Users(), [setting, *([b"ACL", b"DRYRUN", b"u", *request] for request in requests(redis))])


def test_categories_hold_the_same_commands(redis):
    """ACL CAT lists what Redis lists, among the commands that both have."""
    harness, shared = Users(), {name.encode() for name in shared_names(redis)}
    compare(redis, harness, [[b"ACL", b"CAT"]])
    for category in CATEGORIES:
        request = [b"ACL", b"CAT", category.encode()]
        assert shared.intersection(harness.run(request)[0]) == shared.intersection(redis.ask(request)), category


def test_rules_and_their_errors(redis):
    """Users are described, and bad rules and requests refused, in Redis's words."""
    redis.ask(b"acl deluser u".split())
    lines = """
        acl setuser u | acl getuser u | acl setuser u on >a >b <a ~a* %R~b %W~b %w~c &x +get | acl list
        acl setuser u (~z +set) nopass | acl getuser u | acl list | acl setuser u clearselectors off resetkeys allchannels
        acl getuser u | acl setuser u &y | acl setuser u ~* ~y | acl setuser u +nope | acl setuser u +@nope
        acl setuser u nope | acl setuser u #abc | acl setuser u (+get | acl setuser u (on) | acl setuser u %X~a
        acl setuser u on +nope | acl getuser u | acl getuser nobody | acl deluser u default | acl users
        acl deluser u nobody | acl dryrun u get a | acl dryrun default nope | acl dryrun default get | acl cat nope
        acl genpass 0 | acl genpass x | acl log x | acl log reset | acl log | acl whoami | auth x | auth a b c | auth a b
    """
    compare(redis, Users(), [line.encode().split() for line in lines.replace("\n", "|").split("|") if line.strip()])


def test_a_connection_is_refused_as_in_redis(redis):
    """Before and after a login, in and out of a transaction, refusals have Redis's bytes."""
    harness = Users()
    compare(
        redis,
        harness,
        [line.split() for line in (b"acl setuser v on >p +@all -incr ~a* &a", b"acl setuser default >d")],
    )
    lines = """
        get a | nope | get | hello | hello 3 | multi | auth x | auth v x | hello 2 auth v x | auth d | get b | auth v p
        acl whoami | get b | incr a | mget a b | publish b m | subscribe b | psubscribe a* | sort a by w* | sort a get #
        sort a by nosort | multi | set a 1 | set b 1 | exec | get a | reset | get a
    """
    asked = [line.encode().split() for line in lines.replace("\n", "|").split("|") if line.strip()]
    number = harness.connect()
    try:
        with redis.connection() as connection:
            for request in asked:
                assert encode_reply(harness.run(request, connection=number)[0], 2) == connection.ask(request), request
    finally:
        redis.ask(b"acl setuser default nopass".split())
        redis.ask(b"acl deluser v".split())
