"""The state machine serves only its group's slots, and a refused command has no effect."""

import random

import pytest

from raftkv.kv.command import Kind
from raftkv.kv.commands.table import SPECS, parse_request
from raftkv.kv.replies import OK, CommandError, Failure
from raftkv.kv.shards.ownership import CROSS_SLOT
from raftkv.support.slots import HOME_SLOT, slot_of
from tests.kv.driver import arguments
from tests.kv.shards.machines import enabled, split, unsharded

MOVED = Failure("MOVED", str(slot_of(b"a")))
TO_HOME = Failure("MOVED", str(HOME_SLOT))
SESSION = "ab" * 16

TYPES = ["set {a}s 1", "hset {a}h 1 1", "rpush {a}l 1 2", "sadd {a}m 1", "zadd {a}z 1 1", "xadd {a}x 1 f v"]
KEYS = [line.split()[1] for line in TYPES]
FORMS = [
    "K", "K 1", "K K", "K 1 1", "K K 1", "1 K", "K 1 K", "K 1 1 1", "K 1 1 1 1", "K K 1 1", "K - +", "K * f v",
    "K fields 1 1", "K 9 fields 1 1", "K fields 1 1 1", "K K left left", "K K left left 1", "1 K left", "1 1 K left",
    "1 K min", "1 1 K min", "K before 1 1", "and K K", "K maxlen 1", "K 1 1 m", "K 1 1 1 m", "streams K 0",
    "K frommember 1 byradius 1 m", "K K frommember 1 byradius 1 m", "group g c streams K >", "encoding K", "stream K",
    "usage K", "create K g 0", "K 1 nx",
]  # fmt: skip


def transaction(*requests):
    return [b"raftkv.exec", b"0", *(w for each in map(arguments, requests) for w in (b"%d" % len(each), *each))]


def script(source, *keys):
    return [b"eval", source.encode(), b"%d" % len(keys), *(key.encode() for key in keys)]


def requests_of(spec, rng):
    for form in FORMS:
        request = [spec.name.encode(), *(rng.choice(KEYS) if word == "K" else word for word in form.split())]
        request[1:] = [word.encode() for word in request[1:]]
        last = spec.last_key if spec.last_key >= 0 else len(request) + spec.last_key
        if spec.first_key and not all(b"{a}" in key for key in request[spec.first_key : last + 1 : spec.step]):
            continue
        if spec.counted_keys and b"{a}" not in b"".join(request[spec.counted_keys + 1 :][:1]):
            continue
        try:
            if parse_request(request, lambda: 1).kind is not Kind.CONNECTION:
                yield request
        except CommandError:
            continue


@pytest.mark.long
def test_every_data_command_is_redirected_by_the_parent_and_served_by_the_child():
    """The child replies as an unsharded cluster does, and the parent's old copy does not change."""
    plain, (parent, child) = unsharded(*TYPES), split(enabled(*TYPES))
    before, rng, missed = parent.data(), random.Random(1), []
    for spec in SPECS.values():
        has_keys = (
            spec.first_key or spec.counted_keys or spec.streams_from or spec.name in ("object", "xinfo", "xgroup")
        )
        if not has_keys or spec.kind is Kind.CONNECTION or spec.group in ("scripting", "transactions"):
            continue
        redirected = spec.name == "move"
        for request in [] if redirected else [*requests_of(spec, rng)][:3]:
            reply, expected = parent.do(request), plain.do(request)
            assert child.do(request) == expected, request
            assert reply == MOVED or (isinstance(reply, Failure) and reply == expected), request
            redirected |= reply == MOVED
        missed += [] if redirected else [spec.name]
    assert not missed
    assert parent.data() == before


@pytest.mark.parametrize("options", ["", "ex 100"])
def test_a_run_of_sets_is_checked(options):
    """The fast path leaves a run with a foreign key to the general path."""
    parent, _ = split(enabled())
    assert parent.write(*(f"set {key} 1 {options}" for key in "bcbca")) == [OK, OK, OK, OK, MOVED]


@pytest.mark.parametrize("line", ["mset b 1 c 1", "msetnx {b}2 1 c 1", "del b c", "rename b c", "mget b c", "del b a"])
def test_a_command_has_one_slot_even_within_a_group(line):
    """So a later split breaks nothing new. Other databases have no slots."""
    home = enabled("set b 0")
    before = home.data()
    assert home.do(line) == CROSS_SLOT
    assert home.data() == before
    assert not isinstance(home.do("mset b 1 c 1 a 1", database=1), Failure)


def test_a_foreign_key_rolls_back_its_transaction():
    """Earlier commands are undone, even a flush."""
    parent, _ = split(enabled("set b 0"))
    before = parent.data()
    assert parent.do(transaction("incr b", "rpush {b}l x", "incr a")) == CROSS_SLOT
    assert parent.do(transaction("flushdb", "incr a")) == MOVED
    assert parent.do("raftkv.exec 1 a -1 2 incr b") == MOVED
    assert parent.data() == before
    assert parent.do(transaction("incr b", "incr {b}2")) == [1, 1]


@pytest.mark.long
def test_a_script_cannot_catch_a_foreign_key():
    """It has no effect, and is redirected only before it has run."""
    parent, child = split(enabled())
    reaching = "redis.call('incr', 'b') redis.pcall('incr', 'a') pcall(redis.call, 'incr', 'a') return 1"
    for request in script(reaching, "b"), script("redis.call('incr', 'a')"), transaction("incr b", script(reaching)):
        reply = parent.do(request)
        assert isinstance(reply, Failure)
        assert (reply.code, "had no effect" in reply.message) == ("ERR", True)
    assert parent.do(script("return 1", "a")) == MOVED
    assert parent.do(script("return 1", "b", "c")) == CROSS_SLOT
    assert parent.do(script("return {err='MOVED 1 x:1'}")).code == "ERR"
    assert child.do(script("return 1"), database=1) == TO_HOME
    assert not parent.data()
    assert parent.do(script("return redis.call('incr', '{b}undeclared')", "b")) == 1


def test_a_retry_gets_its_stored_reply_after_the_key_has_moved():
    """Sessions stay with the parent, where a redirect uses its sequence number."""
    parent, child = split(enabled(f"raftkv.session {SESSION}", f"raftkv.once {SESSION} 1 0 incr a"))
    assert parent.do(f"raftkv.once {SESSION} 1 0 incr a") == 1
    assert parent.do(f"raftkv.once {SESSION} 2 0 incr a") == MOVED
    assert parent.do(f"raftkv.once {SESSION} 3 0 incr b") == 1
    assert child.do(f"raftkv.once {SESSION} 2 0 incr a").code == "NOSESSION"


@pytest.mark.parametrize("swap", ["del nothing", "swapdb 0 3"])
def test_listing_hides_foreign_keys(swap):
    """Before the sweep, and wherever SWAPDB has put database 0."""
    parent, child = split(enabled(swap, "set a 1 ex 99", "set b 1 ex 99", "set d 1 px 1", "set c 1 px 1"))
    for group, key in (parent, b"b"), (child, b"a"):
        group.now_ms += 5
        assert [group.do(line) for line in ("dbsize", "keys *", "scan 0", "randomkey")] == [
            1,
            [key],
            [b"0", [key]],
            key,
        ]


@pytest.mark.parametrize(
    "line",
    [
        "raftkv.lease.grant 5000", "raftkv.lease.ttl 1", "raftkv.lease.renew 1", "raftkv.lease.revoke 1",
        "raftkv.registry.put k v", "raftkv.registry.txn", "raftkv.lock.acquire l 1", "raftkv.lock.holders l",
        "raftkv.lock.check l 1", "raftkv.lock.wait l 1 1", "raftkv.task.enqueue i q n x", "raftkv.task.counts",
        "raftkv.task.list", "raftkv.task.show i", "raftkv.task.backlog", "raftkv.task.complete i 1 r",
        "raftkv.task.claim 1 1 1 q n", "set raftfs:{a} 1", "swapdb 1 2",
    ],
)  # fmt: skip
def test_coordination_and_files_are_at_home(line):
    """The child redirects, and the parent replies as before."""
    parent, child = split(enabled())
    assert child.do(line) == TO_HOME
    assert parent.do(line) == unsharded().do(line)


def test_other_databases_are_at_home_and_apart():
    """No command moves keys between them and database 0."""
    parent, child = split(enabled("set {raftkv} 1"))
    for line in "set a 1", "get a", "dbsize", "scan 0", "move a 2", "flushdb":
        assert child.do(line, database=1) == TO_HOME
        assert not isinstance(parent.do(line, database=1), Failure)
    for line in "swapdb 0 1", "move {raftkv} 1", "copy {raftkv} x db 1":
        assert "database 0" in parent.do(line).message


def test_fenced_writes_stay_in_the_home_slot():
    """A write elsewhere fails its transaction or its task's attempt, and commits nothing."""
    home = enabled("raftkv.lease.grant 5000", "raftkv.lock.acquire l 1", "raftkv.task.enqueue i q n x")
    assert home.do(transaction("incr b", "raftkv.lock.check l 1")) == CROSS_SLOT
    fence = home.do("raftkv.task.claim 1 1 1 q n")[0][1]
    _, error = home.do(f"raftkv.task.complete i {fence} r 2 incr {{raftkv}} 2 incr b")
    assert b"write 2 of 2 failed, so nothing was committed: CROSSSLOT" in error
    assert not home.data()
    assert home.do(transaction("raftkv.lock.check l 1", "incr {raftkv}")) == [OK, 1]
