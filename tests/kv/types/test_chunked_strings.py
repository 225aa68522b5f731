"""Chunks change no reply, leave no rows, cost no more than one row, and make small operations cheap."""

import random
import tracemalloc

import pytest

from raftkv.errors import StateDamaged
from raftkv.kv.apply import expiry
from raftkv.kv.commands.strings import Get
from raftkv.kv.commands.table import parse_request
from raftkv.kv.execute import apply_one
from raftkv.kv.limits import cost_limits
from raftkv.kv.replies import NO_ARRAY, OK, Failure
from raftkv.kv.rows.encoding import CHUNKED_STRING, ELEMENTS, ELEMENTS_END, STRING, value_key
from raftkv.kv.shards.usage import database_usage
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.types import chunked_string
from raftkv.kv.types.chunked_string import CHUNKING, NO_CHUNKING
from raftkv.sim.checkers.chunks import check_chunks
from tests.kv.commands.transaction_client import Client, transaction
from tests.kv.driver import SESSION, arguments, batch, group
from tests.kv.long_strings import KEYS, TINY, request
from tests.kv.shards import machines
from tests.node.router.memory_store import MemoryRows
from tests.scale import scaled
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig

CHUNK = CHUNKING.chunk_bytes
LONG = random.Random(0).randbytes(16 * CHUNK + 5)


class CountingRows(MemoryRows):
    """Counts the bytes of the values that are read or written."""

    size = 0

    def get(self, key):
        row = super().get(key)
        self.size += len(row or b"")
        return row

    def scan(self, *bounds, **options):
        rows = list(super().scan(*bounds, **options))
        self.size += sum(len(row) for _, row in rows)
        return iter(rows)

    def write(self, writes, clear=()):
        self.size += sum(len(row or b"") for row in writes.values())
        super().write(writes, clear)


def client_with(chunking=CHUNKING, version=6):
    client = Client(CountingRows(), version=version)
    client.machine = KvMachine(client.store, chunking=chunking)
    return client


def with_long_string(version=6):
    client = client_with(version=version)
    client.write([b"set", b"k", LONG, b"ex", b"100"])
    return client


def chunks(client):
    return dict(client.store.scan(ELEMENTS, ELEMENTS_END))


@pytest.mark.long
@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(10))
@pytest.mark.parametrize("chunking", [TINY, CHUNKING], ids=["tiny", "real"])
def test_replies_are_those_of_redis(server, chunking, seed):
    """The version is raised on the way, so both forms meet."""
    rng, client = random.Random(seed), client_with(chunking, version=5)
    server.ask([b"flushall"])
    for number in range(scaled(4_000)):
        client.version = 5 if number < 50 else 6
        words = request(rng, chunking)
        assert client.run(words) == server.ask(words), [word[:20] for word in words]
    check_chunks(client.store)


_WITHOUT_REDIS = (
    "pexpire a 2", "set b expiring px 1", "dump a", "digest b", "memory usage a", "object encoding c", "lcs a b",
    "scan 0 type string", "pfadd c x y", "pfcount c", "delex a ifne x", "set c 998",
    "set a longer ifne x", "sort c by nosort get * store b", "set x looked-up", "flushall", "incrbyfloat c 0.25",
)  # fmt: skip


def check_against_single_rows(seed, entries=150):
    """Compare entries of several commands, some of them in transactions that are undone, in both forms."""
    rng = random.Random(seed)
    observed, unobserved, single = clients = client_with(TINY), client_with(TINY), client_with(NO_CHUNKING)
    observed.machine.local.notification_flags = single.machine.local.notification_flags = "KAn"
    first = 1

    def requests():
        count = rng.randint(1, 5)
        if rng.random() < 0.1:  # a run for the fast path of SET
            options = rng.choice(([], [b"px", b"3"]))
            return [[b"set", rng.choice(KEYS), b"v" * rng.randrange(5), *options] for _ in range(count)]
        return [
            request(rng, TINY) if rng.random() < 0.8 else arguments(rng.choice(_WITHOUT_REDIS)) for _ in range(count)
        ]

    for number in range(entries):
        sent = requests()
        if rng.random() < 0.4:
            members = requests() + rng.choice(([], [arguments("setrange too-long 9000 x")]))
            sent.append([b"raftkv.exec", b"0", *(word for part in members for word in (b"%d" % len(part), *part))])
            sent += requests()
        payload = batch([group(SESSION, first, sent, first - 1)], single.now_ms + number)
        first += len(sent)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(cost_limits, "MAX_HELD_BYTES", 8_000)
            found, _, expected = [client.apply(payload) for client in clients]
        assert found.session_batches[0].replies == expected.session_batches[0].replies, sent
        assert (found.published, found.pushed, found.faults) == (expected.published, expected.pushed, ())
        assert observed.machine.digest == unobserved.machine.digest
        assert observed.watch(*KEYS) == single.watch(*KEYS)
        gets = [Get(key) for key in KEYS]
        assert observed.machine.read_gets(gets, 1 << 30) == single.machine.read_gets(gets, 1 << 30)
        check_chunks(observed.store)


@pytest.mark.long
@pytest.mark.sample(4)
@pytest.mark.parametrize("seed", range(20))
@pytest.mark.parametrize("ranges", [False, True])
def test_both_forms_behave_alike(monkeypatch, ranges, seed):
    """That includes notifications, expiry and rollback, whether chunks are deleted one by one or as ranges."""
    if ranges:
        monkeypatch.setattr(chunked_string, "_MANY_ROWS", 0)
        monkeypatch.setattr(chunked_string, "_FEW_CHUNKS", 0)
    check_against_single_rows(seed)


@pytest.mark.long
def test_scripts_give_the_same_state_from_effects_and_by_replay():
    """The replies are those at version 5."""
    rng, old, new = random.Random(0), Rig(shared_process(), version=5), Rig(shared_process())
    new.machine, new.follower = (KvMachine(MemoryRows(), chunking=TINY) for _ in range(2))
    source = "return {redis.pcall(unpack(ARGV)), redis.pcall('append', 'a', 'x'), redis.call('mget', 'a', 'b')}"
    for _ in range(scaled(1_000)):
        words = request(rng, TINY)
        assert new.eval(source, *words) == old.eval(source, *words)


@pytest.mark.long
def test_no_transaction_is_charged_more_than_at_version_5():
    """So the limits refuse nothing that they accepted."""
    rng = random.Random(0)
    old, new = client_with(version=5), client_with()
    for _ in range(60):
        sent = [request(rng, CHUNKING) for _ in range(10)]
        charges = []
        for client, chunking in ((old, NO_CHUNKING), (new, CHUNKING)):
            index, collections = client.machine.applied_index + 1, client.machine._collections
            changes = Changes(client.store, index, client.now_ms, client.version, collections)
            changes.chunking = chunking
            changes.select(0)
            apply_one(transaction(*sent), changes)
            charges.append((changes.budget.steps, changes.budget._held_bytes))
            client.write(*sent)
        assert all(after <= before for before, after in zip(*charges, strict=True)), [words[0] for words in sent]


@pytest.mark.parametrize(
    ("text", "most_chunks"),
    [
        *((text, 0) for text in ("expire k 9", "persist k", "rename k to", "strlen k", "del k", "set k v", "llen k")),
        *((text, 0) for text in ("scan 0", "keys *", "dbsize", "randomkey", "memory usage k", "append k x")),
        *((text, 1) for text in ("getbit k 999999", "getrange k 99999 100009", "bitcount k 9 99", "bitpos k 1")),
        ("bitfield_ro k get u8 0 get u8 99", 1),
        *((text, 2) for text in ("setbit k 9 0", "setbit k 9 1", "setrange k 99999 x", "bitfield k incrby u8 9 1")),
        ("getex k persist", 16),
    ],
)
def test_a_small_operation_uses_few_chunks(text, most_chunks):
    """Reading a chunk and writing it count as two."""
    client = with_long_string()
    client.store.size = 0
    reply = client.run(text)
    assert reply == with_long_string(version=5).run(text)
    kept_reply = len(LONG) if reply == LONG else 0
    assert client.store.size < most_chunks * CHUNK + kept_reply + 2_000


def test_an_old_row_converts_when_it_is_written():
    """Version 5 writes no chunks, and reading converts nothing."""
    for text in ("expire k 9", "append k x", "setrange k 1 x", "persist k"):
        client = with_long_string(version=5)
        client.version = 6
        assert client.write("get k") == [LONG]
        assert client.store.get(value_key(b"k"))[0] == STRING
        client.write(text)
        assert client.store.get(value_key(b"k"))[0] == CHUNKED_STRING
        assert client.read("get k")[2 : len(LONG)] == LONG[2:]


def test_an_overwrite_reuses_the_rows():
    """A cache that rewrites its keys leaves no tombstones."""
    client = with_long_string()
    names = chunks(client).keys()
    client.write([b"set", b"k", LONG[::-1]])
    assert chunks(client).keys() == names
    assert not client.store.count(b"x", b"y")


def test_watch_sees_an_edit_only_if_it_changes_something():
    """As for a short string."""
    client = with_long_string()
    watches = client.watch(b"k")
    client.write(f"setbit k 0 {LONG[0] >> 7}", "bitfield k incrby u8 0 1 incrby u8 0 -1")
    assert client.do(transaction("set a 1", watches=watches)) == [[OK]]
    client.write("setrange k 99999 x")
    assert client.do(transaction("set a 1", watches=watches)) == [NO_ARRAY]


def test_a_dump_is_restored_with_its_ttl():
    """Its chunks expire with it."""
    client = client_with(TINY)
    client.write("set k chunked-value")
    client.write([b"restore", b"k", b"50", client.run("dump k"), b"replace"])
    assert client.write("get k", "pttl k") == [b"chunked-value", 50]
    client.pass_ms(51)
    assert not chunks(client)


@pytest.mark.parametrize("version", [5, 6])
def test_overwriting_and_deleting_need_no_steps(monkeypatch, version):
    """Nor does overwriting old rows, which a SET has to read once any string has chunks."""
    client = client_with(version=version)
    mset = [b"mset", b"a", LONG, b"b", LONG, b"c", LONG]
    client.write(mset)
    client.version = 6
    for limit in ("MAX_STEPS", "MAX_WORK", "MAX_HELD_BYTES", "_LATE_STEPS"):
        monkeypatch.setattr(cost_limits, limit, 0)
    assert client.write([b"set", b"d", LONG], "mset a 1 b 2", mset, "del a b c d") == [OK, OK, OK, 4]
    assert not chunks(client)


def test_a_failed_transaction_restores_the_chunks(monkeypatch):
    """Including one that an earlier command of the entry has changed."""
    monkeypatch.setattr(cost_limits, "MAX_HELD_BYTES", 4 * CHUNK)
    client = with_long_string()
    failing = transaction("setrange k 0 no", "append k no", "del k", "setrange other 999999 x")
    assert isinstance(client.do(transaction("setrange k 0 ok"), failing)[1], Failure)
    assert client.read("get k") == b"ok" + LONG[2:]


def test_repeated_edits_hold_at_most_the_whole_string(monkeypatch):
    """That is what they held when it was one row."""
    monkeypatch.setattr(cost_limits, "MAX_HELD_BYTES", len(LONG))
    assert with_long_string().do(transaction(*["setrange k 0 x"] * 30)) == [[len(LONG)] * 30]


def test_renaming_does_not_evade_the_limit_on_memory(monkeypatch):
    """The transaction holds the chunks under their new keys."""
    monkeypatch.setattr(cost_limits, "MAX_HELD_BYTES", 500_000)
    texts = [text for number in range(9) for text in ("setrange k 99999 x", f"rename k k{number}")]
    assert isinstance(client_with().do(transaction(*texts))[0], Failure)


def test_a_renamed_string_holds_at_most_its_length(monkeypatch):
    """Even if the transaction has built a longer one at the same key."""
    monkeypatch.setattr(cost_limits, "MAX_HELD_BYTES", 500_000)
    renaming = transaction("setrange k 399999 x", [b"set", b"k", bytes(CHUNK)], "rename k to")
    assert client_with().do(renaming) == client_with(version=5).do(renaming) == [[400_000, OK, OK]]


@pytest.mark.long
def test_a_transaction_does_not_hold_its_temporary_strings():
    """Each has rows of its own, which the undo log must not keep."""
    client = with_long_string()
    tracemalloc.start()
    try:
        assert client.do(transaction(*["copy k temporary", "del temporary"] * 30)) == [[1] * 60]
        assert tracemalloc.get_traced_memory()[1] < 5 * len(LONG)
    finally:
        tracemalloc.stop()


def test_an_entry_expires_a_bounded_number_of_chunks(monkeypatch):
    """The next entries continue."""
    monkeypatch.setattr(expiry, "MAX_BYTES", 10_000)
    client = client_with(TINY)
    client.write(*(f"set {key} {'v' * 30} px 1" for key in "abc"))
    for left in (20, 10, 0):
        client.pass_ms(2)
        assert len(chunks(client)) == left


@pytest.mark.long
def test_the_longest_string_is_read_on_every_path():
    """Its chunks count as one lookup, which never leaves the event loop."""
    client = client_with()
    [length] = client.write(f"setrange k {(32 << 20) - 1} x")
    assert len(client.machine.read_concurrently(Get(b"k"))) == length
    assert len(client.machine.read(parse_request([b"mget", b"k"]))[0]) == length


def test_a_split_counts_the_whole_length():
    """The plan of a split balances bytes."""
    assert database_usage(with_long_string().store, 0, b"") == database_usage(with_long_string(5).store, 0, b"")


def test_a_split_leaves_each_group_the_chunks_of_its_keys():
    """Both can edit their strings afterwards."""
    parent, child = machines.split(machines.enabled([b"set", b"b", LONG], [b"set", b"a", LONG]))
    parent.step(machines.news_of(child))
    for machine, key in ((parent, "b"), (child, "a")):
        machine.sweep()
        machine.do(f"setrange {key} 0 x")
        assert machine.do(f"get {key}") == b"".join(chunks(machine).values()) == b"x" + LONG[1:]


def test_a_missing_or_short_chunk_is_damage():
    """It never becomes a reply."""
    for row in (None, b"short"):
        client = with_long_string()
        client.store.write({min(chunks(client)): row})
        for text in ("get k", "getbit k 0", "setrange k 0 x"):
            with pytest.raises(StateDamaged):
                client.run(text)


@pytest.mark.parametrize(
    "text",
    [
        "sunionstore k s", "sinterstore k s missing", "zunionstore k 1 z", "zrangestore k z 0 -1", "sort s store k",
        "geosearchstore k z fromlonlat 1 1 byradius 5 km", "copy s k replace", "rename z k", "bitop and k missing",
        "mset k 1 k another-value k 2", "set k another-value pxat 1", "getex k pxat 1",
    ],
)  # fmt: skip
def test_a_command_that_replaces_a_string_deletes_its_chunks(text):
    client = client_with(TINY)
    client.write("set k chunked-value", "sadd s 1 2", "geoadd z 1 1 place", "set other chunked-value")
    before = chunks(client).keys()
    assert not isinstance(client.run(text), Failure)
    assert before - chunks(client).keys()
    check_chunks(client.store)
