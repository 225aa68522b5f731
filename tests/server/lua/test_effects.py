"""An entry's effects replace its execution, but only where they give the same result.

`Rig` applies every entry twice, with and without its effects, and compares the replies, messages, wake-ups and digests.
"""

from random import Random

import msgspec
import pytest
from msgspec.structs import replace

from raftkv.kv.apply import expiry, index_sweep
from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.apply.growth import GrowthLimit
from raftkv.kv.batch import FORMAT_VERSION, Batch, SessionBatch, encode_batch
from raftkv.kv.commands.table import encode_commands
from raftkv.kv.notifications.recorder import Recorder
from raftkv.kv.replies import OK, Failure
from raftkv.kv.rows.encoding import DEBT_ROW, SWEEP_ROW
from raftkv.kv.scripts.effects import fitting_effects
from raftkv.kv.scripts.interpreter import ScriptAborted
from raftkv.kv.scripts.replay import Replay
from raftkv.kv.state import keyspace
from raftkv.kv.state_machine import KvMachine
from raftkv.sim.env.interpreter import ScriptedInterpreter
from tests.node.router.memory_store import MemoryRows
from tests.server.lua.rig import WALL_MS, Rig, command

SESSION = "ab" * 16


class EachArgument(ScriptedInterpreter):
    """Every script makes one call for each argument, and returns the replies. The argument `abort` aborts it."""

    def compile(self, sha, source):
        return None

    def run(self, sha, keys, arguments, seed, calls):
        replies = []
        for argument in arguments:
            if argument == b"abort":
                raise ScriptAborted("aborted")
            replies.append(calls.call(argument.split()))
        return replies


def script(*calls):
    return command("EVAL", "each", 0, *calls)


def new_rig(**options):
    return Rig(EachArgument(script_ms=0), **options)


def commit(rig, *commands, after_ms=0):
    """Apply `commands` with the log clock at `after_ms`. Return their replies, and whether the entry had effects."""
    batch = replace(rig.batch(*commands), stamp_ms=WALL_MS + after_ms)
    run = rig.dry_run(batch)
    return rig.apply(batch, run.records, run.effects), run.effects is not None


def test_a_replica_does_not_execute_the_calls(monkeypatch):
    """Of the two machines, only the one without the effects replays."""
    replays, perform = [], Replay._perform
    monkeypatch.setattr(Replay, "_perform", lambda *arguments: replays.append(1) or perform(*arguments))
    rig = new_rig()
    assert commit(rig, command("SET", "n", 1), script("INCR n", "PUBLISH c m")) == ([OK, [2, 0]], True)
    assert (len(replays), rig.messages) == (1, [(b"c", b"m")])


def test_effects_do_not_fit_another_state():
    """The replica replays instead, and defers the script if its calls get other replies."""
    for between, replies, value in (("other", [[1]], b"1"), ("n", [DEFERRED], b"7")):
        rig = new_rig()
        batch = rig.batch(script("INCR n"))
        run = rig.dry_run(batch)
        earlier = SessionBatch(0, b"t" * 16, 1, 0, 1, encode_commands([command("SET", between, 7)]))
        rig.apply(replace(batch, session_batches=[earlier]), None)
        assert rig.apply(batch, run.records, run.effects) == replies
        assert rig.machine.read(command("GET", "n")) == value


def test_effects_do_not_fit_another_entry():
    """Its time and its other commands all count, and so does each byte of the effects."""
    for changed in ("stamp", "commands", "effects"):
        rig = new_rig()
        batch = rig.batch(script("SET k v PX 5000"), command("SET", "a", 1))
        run = rig.dry_run(batch)
        if changed == "stamp":
            batch = replace(batch, stamp_ms=WALL_MS + 1)
        elif changed == "commands":
            batch = new_rig().batch(script("SET k v PX 5000"), command("SET", "a", 2))
        effects = run.effects.replace(b"v", b"w") if changed == "effects" else run.effects
        assert rig.apply(batch, run.records, effects) == [[OK], OK]


def test_effects_do_not_fit_another_term():
    """The term is part of what some commands write."""
    rig = new_rig()
    batch = rig.batch(script("INCR n"))
    run = rig.dry_run(batch)
    batch = replace(batch, effects=run.effects)
    assert [fitting_effects(batch, rig.machine.digest, term) is not None for term in (1, 2)] == [True, False]


def test_an_aborted_script_leaves_no_effects():
    """Its calls have used an ID for a collection, which a replay gives to the next one."""
    rig = new_rig()
    replies, had_effects = commit(rig, script("RPUSH a x", "abort"), script("RPUSH b x"))
    assert (replies, had_effects) == ([Failure("ERR", "aborted"), [1]], False)


def test_a_dry_run_that_runs_out_of_time_defers_as_the_replay_does():
    """Other writes go on up to the next script, which uses no number of its client's session."""
    rig = Rig(EachArgument())
    rig.interpreter.monotonic_ms = iter(range(0, 10_000, 300)).__next__
    rig.do("RAFTKV.SESSION", SESSION)
    incr, once = command("INCR", "n"), command("RAFTKV.ONCE", SESSION, 1, 0, "EVAL", "each", 0, "INCR n")
    assert commit(rig, script("INCR n"), incr, once, incr) == ([[1], 2, DEFERRED, DEFERRED], True)
    assert commit(rig, once) == ([[3]], True)


@pytest.mark.parametrize("call", ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"])
def test_changes_of_whole_databases_are_replayed(call):
    """Effects have no field for them."""
    rig = new_rig()
    commit(rig, command("SET", "k", 1))
    assert commit(rig, script(call, "GET k")) == ([[OK, None]], False)
    assert rig.machine.read(command("GET", "k")) is None


def test_an_entry_that_drops_replies_is_replayed():
    """Effects have no field for that either."""
    assert not commit(new_rig(), script("SET k v"), command("RAFTKV.DROPREPLIES", 1))[1]


def test_effects_are_not_much_larger_than_the_calls():
    """A short call can change a long value, and the entry may have no room."""
    rig = new_rig()
    assert commit(rig, script("SETRANGE k 100000 x")) == ([[100_001]], False)
    batch = rig.batch(script(*(f"SETRANGE k{number} 500 x" for number in range(20))))
    assert len(rig.dry_run(batch).effects) > 10_000
    run = rig.dry_run(batch, entry_room=10_000)
    assert (run.effects, run.records[0].aborted) == (None, False)


def test_a_nearly_full_disk_gets_no_effects():
    """Scripts that delete are still accepted then, from the reserve."""
    rig = new_rig()
    run = rig.dry_run(rig.batch(script("DEL k")), growth_limit=GrowthLimit(0, "full"))
    assert (run.effects, run.records[0].aborted) == (None, False)


def test_version_2_has_no_effects():
    """Its entry keeps the six elements that release 0.2.0 wrote."""
    rig = new_rig(version=2)
    batch = rig.batch(script("INCR n"))
    run = rig.dry_run(batch)
    assert run.effects is None
    assert len(msgspec.msgpack.decode(encode_batch(replace(batch, scripts=run.records)))) == 6


def test_a_node_with_notifications_replays():
    """The setting is local, so the leader may not have it."""
    rig = new_rig()
    batch = rig.batch(script("SET k v", "DEL k"))
    run = rig.dry_run(batch)
    rig.machine.local.notification_flags = "g$E"
    applied = rig.machine.apply(1, 1, encode_batch(replace(batch, scripts=run.records, effects=run.effects)))
    assert [*applied.published] == [(b"__keyevent@0__:set", b"k"), (b"__keyevent@0__:del", b"k")]


def test_a_history_query_sees_each_call():
    """It replays the log with an observer of its own."""
    rig, observer = new_rig(), Recorder("$E")
    batch = rig.batch(script("SET k v"))
    run = rig.dry_run(batch)
    rig.machine.make_observer = lambda: observer
    rig.machine.apply(1, 1, encode_batch(replace(batch, scripts=run.records, effects=run.effects)))
    assert observer.messages == [(b"__keyevent@0__:set", b"k")]


def test_notifications_begin_inside_an_entry():
    """Every replica has to see the commands after CONFIG SET."""
    rig = new_rig()
    assert commit(rig, command("CONFIG", "SET", "notify-keyspace-events", "EA"), script("SET k v")) == (
        [OK, [OK]],
        False,
    )


def test_sessions_remember_the_replies():
    """A client's retry and a node's retry both get the first reply."""
    rig = new_rig()
    once = command("RAFTKV.ONCE", SESSION, 1, 0, "EVAL", "each", 0, "INCR n")
    assert commit(rig, command("RAFTKV.SESSION", SESSION), once) == ([OK, [1]], True)
    assert commit(rig, once, script("INCR n")) == ([[1], [2]], True)
    resent = SessionBatch(0, b"s" * 16, 4, 3, 2, encode_commands([script("INCR n")] * 2))
    batch = Batch(FORMAT_VERSION, rig.version, WALL_MS, [resent])
    run = rig.dry_run(batch)
    assert run.effects is not None
    assert rig.apply(batch, run.records, run.effects) == [[2], [3]]


def test_keys_expire_after_effects():
    """The machine learns from the effects when the next key is due, and how many have expired."""
    rig = new_rig()
    assert commit(rig, script("SET a 1 PX 10", "SET b 1 PX 20"))[1]
    assert rig.machine.next_expiry_ms == WALL_MS + 11
    assert commit(rig, script("EXISTS a b"), after_ms=15) == ([[1]], True)
    assert (rig.machine.next_expiry_ms, rig.machine.local.expired) == (WALL_MS + 21, 1)


def test_cached_bounds_cover_the_rows_of_effects():
    """The leader has restarted, so it has no bounds to widen when a script adds a first member."""
    rig, leader, store = new_rig(), new_rig(), MemoryRows()
    leader.machine = KvMachine(store)
    members = [word for number in range(1, 200) for word in (number, f"{number:0100}")]
    for each in (rig, leader):
        each.run(command("ZADD", "z", *members), command("ZPOPMIN", "z"), command("ZPOPMIN", "z"))
    leader.machine = KvMachine(store)
    batch = rig.batch(script("ZADD z 0 first", *["EXISTS z"] * 20))
    run = leader.dry_run(batch)
    assert run.effects is not None
    rig.apply(batch, run.records, run.effects)
    assert rig.do("ZPOPMIN", "z")[0] == b"first"


_CALLS = (
    "SET {key} {n}", "SET {key} {n} PX {n}", "APPEND {key} {n}", "INCR {key}", "GET {key}", "DEL {key} h l z",
    "PEXPIRE {any} {n}", "RENAME {any} {any}", "HSET h f{n} {n}", "HDEL h f{n}", "HGETALL h", "HPEXPIRE h {n} FIELDS 1 f{n}",
    "RPUSH l {many}", "LPOP l", "LTRIM l 70 -1", "SADD s {many}", "SPOP s", "ZADD z {pairs}", "ZPOPMIN z 3", "ZPOPMAX z",
    "ZRANK z {n}", "ZRANGE z 0 2 WITHSCORES", "XADD x * f {n}", "XTRIM x MAXLEN 1", "SELECT 1", "PUBLISH c {n}", "DBSIZE",
)  # fmt: skip


def _call(rng):
    numbers = [rng.randrange(1, 400) for _ in range(rng.choice((2, 2, 90)))]
    return rng.choice(_CALLS).format(
        key=rng.choice("ab"),
        any=rng.choice("abhlsz"),
        n=rng.randrange(1, 30),
        many=" ".join(map(str, numbers)),
        pairs=" ".join(f"{number} {number}" for number in numbers),
    )


def _command(rng, sequence):
    request = ("EVAL", "each", 0, *(_call(rng) for _ in range(8)))
    return rng.choice(
        (
            command(*request),
            command("RAFTKV.ONCE", SESSION, rng.randrange(1, sequence + 2), 0, *request),
            command("RAFTKV.EXEC", 0, 2, "INCR", "a", len(request), *request),
            command("RPUSH", "l", sequence),
        )
    )


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
def test_effects_equal_the_replay(seed):
    """Random entries of every type of key, in transactions and sessions, while keys expire and scripts are deferred."""
    rng, rig, taken = Random(seed), Rig(EachArgument(script_ms=130 * seed)), 0
    rig.do("RAFTKV.SESSION", SESSION)
    for number in range(40):
        taken += commit(rig, *(_command(rng, number // 8) for _ in range(3)), after_ms=3 * number)[1]
        assert rig.machine.next_expiry_ms == rig.follower.next_expiry_ms
        assert rig.machine.local.expired == rig.follower.local.expired
    assert taken > 25


@pytest.mark.long
def test_effects_carry_the_debt_and_the_sweep(monkeypatch):
    """A replica that takes them cleans up as much in the next entry as one that executes."""
    monkeypatch.setattr(expiry.delete_due, "__defaults__", (1,))
    monkeypatch.setattr(index_sweep, "_ROWS_PER_MS", 0)
    monkeypatch.setattr(keyspace, "_FLUSH_STEPS", 0)
    rig, rng, seen = new_rig(), Random(0), set()
    forms = ["SET {} v PX 1", "SET {} v PX 9000", "SET {} v", "PEXPIRE {} 2", "HSET {} f v", "HPEXPIRE {} 1 FIELDS 1 f"]
    for entry in range(120):
        calls = [rng.choice(forms).format(rng.randrange(30)) for _ in range(rng.choice([1, 20]))]
        if entry % 20 == 10:
            calls += ["SWAPDB 0 1", "FLUSHDB"]
        if commit(rig, script(*calls), after_ms=3 * entry)[1]:
            seen.update(row for row in (DEBT_ROW, SWEEP_ROW) if rig.machine._store.get(row))
    assert seen == {DEBT_ROW, SWEEP_ROW}
