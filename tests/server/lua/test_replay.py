"""Replicas apply a script from its record, and only if the record fits their state.

The interpreter here is the simulator's stand-in, so these tests start no process.
"""

from msgspec.structs import replace

from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.batch import ScriptMessage
from raftkv.kv.commands.scripting import NO_SCRIPT, SCRIPT_MARKER, CountScripts
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.replies import OK, Failure
from raftkv.kv.stored_scripts import script_cache
from raftkv.sim.env.interpreter import ADD, ADD_SHA, ENDLESS, ScriptedInterpreter
from tests.server.lua.rig import Rig, command, words

SESSION = "ab" * 16
ADD_ONE = ("EVAL", ADD, 1, "n", 1)


def transaction(*requests):
    return ("RAFTKV.EXEC", 0, *(word for request in requests for word in (len(request), *request)))


def stale(rig, *requests):
    """Commit `requests` with the records of a dry run in which `n` had another value. Each record publishes."""
    other = Rig(ScriptedInterpreter())
    other.do("RAFTKV.SESSION", SESSION)
    other.do("SET", "n", 100)
    commands = [command(*request) for request in requests]
    records = other.records(other.batch(*commands))
    return rig.apply(rig.batch(*commands), [replace(one, messages=[ScriptMessage(b"c", b"m")]) for one in records])


def test_a_script_sees_the_commands_before_it_in_its_entry():
    """The dry run applies the whole batch, so scripts on one hot key need no retry."""
    rig = Rig(ScriptedInterpreter())
    by_sha = command("EVALSHA", ADD_SHA, 1, "n", 1)
    assert rig.run(command("SET", "n", 5), command(*ADD_ONE), command("INCR", "n"), by_sha) == [OK, 6, 7, 8]


def test_a_record_that_does_not_fit_has_no_effect():
    """The script and the session's later commands are deferred, and nothing is stored or published."""
    rig = Rig(ScriptedInterpreter())
    assert stale(rig, ("SET", "before", 1), ADD_ONE, ("SET", "after", 1)) == [OK, DEFERRED, DEFERRED]
    assert rig.run(command("MGET", "before", "n", "after"), command("SCRIPT", "EXISTS", ADD_SHA)) == [
        [b"1", None, None],
        [0],
    ]
    assert rig.messages == []


def test_a_record_that_does_not_fit_undoes_its_transaction():
    """That includes an earlier script whose record did fit, and its message."""
    rig = Rig(ScriptedInterpreter())
    assert stale(rig, transaction(("SET", "k", 1), ("EVAL", ADD, 1, "m", 1), ADD_ONE)) == [DEFERRED]
    assert rig.do("EXISTS", "k", "m", "n") == 0
    assert rig.messages == []


def test_a_record_that_does_not_fit_uses_no_session_number():
    """The retry applies once, and a duplicate gets its reply."""
    rig = Rig(ScriptedInterpreter())
    rig.do("RAFTKV.SESSION", SESSION)
    once = ("RAFTKV.ONCE", SESSION, 1, 0, *ADD_ONE)
    assert stale(rig, once) == [DEFERRED]
    assert [rig.do(*once), rig.do(*once), rig.do("GET", "n")] == [1, 1, b"1"]


def test_a_record_fits_only_its_own_request():
    """Two scripts whose calls get the same replies cannot take each other's record."""
    rig = Rig(ScriptedInterpreter())
    batch = rig.batch(command(*ADD_ONE))
    records = rig.records(
        replace(batch, session_batches=Rig(None).batch(command("EVAL", ADD, 1, "n", 50)).session_batches)
    )
    assert rig.apply(batch, records) == [DEFERRED]


def test_a_missing_or_malformed_record_defers_the_script():
    """No record can stop a replica."""
    rig = Rig(ScriptedInterpreter())
    [good] = rig.records(Rig(None).batch(command(*ADD_ONE)))
    nested = encode_commands([command(*ADD_ONE)])
    for records in (None, [], *([replace(good, **{name: b"\xc1"})] for name in ("calls", "result", "digest"))):
        assert rig.apply(rig.batch(command(*ADD_ONE)), records) == [DEFERRED]
    assert rig.apply(rig.batch(command(*ADD_ONE)), [replace(good, calls=nested)]) == [DEFERRED]
    assert rig.do("EXISTS", "n") == 0


def test_an_aborted_script_has_no_effect():
    """Its writes are invisible to the next script of the dry run, and it undoes its transaction."""
    rig = Rig(ScriptedInterpreter())
    endless = ("EVAL", ENDLESS, 1, "n")
    alone, after, inside = rig.run(command(*endless), command(*ADD_ONE), command(*transaction(ADD_ONE, endless)))
    assert (type(alone), after, inside) == (Failure, 1, alone)
    assert rig.do("GET", "n") == b"1"


def test_a_bug_in_the_dry_run_aborts_the_script(monkeypatch):
    """Its client gets an error, instead of a retry that would meet the same bug."""
    interpreter = ScriptedInterpreter()
    monkeypatch.setattr(interpreter, "run", lambda *arguments: 1 // 0)
    assert Rig(interpreter).do(*ADD_ONE) == Failure("ERR", "internal error; the script had no effect")


def test_a_long_dry_run_leaves_the_rest_to_a_later_entry():
    """It never stops within a transaction, which could then never be applied."""
    rig = Rig(ScriptedInterpreter(script_ms=200))
    assert rig.run(command(*transaction(*[ADD_ONE] * 3)), command(*ADD_ONE)) == [[1, 2, 3], DEFERRED]


def test_only_the_newest_scripts_of_eval_stay(monkeypatch):
    """A loaded script stays until SCRIPT FLUSH, even if EVAL stored it first. FLUSHALL deletes none."""
    monkeypatch.setattr(script_cache, "MAX_EVAL_SCRIPTS", 2)
    interpreter = ScriptedInterpreter()
    monkeypatch.setattr(interpreter, "compile", lambda sha, source: None)
    monkeypatch.setattr(interpreter, "run", lambda *arguments: 1)
    rig = Rig(interpreter)
    rig.eval("a")
    rig.do("SCRIPT", "LOAD", "a")
    rig.run(*(command("EVAL", name, 0) for name in "bcd"), command("FLUSHALL"))
    shas = [script_cache.sha1_of(name.encode()) for name in "abcd"]
    assert rig.do("SCRIPT", "EXISTS", *shas) == [1, 0, 1, 1]
    assert rig.follower.read(CountScripts()) == 3
    assert rig.run(command("SCRIPT", "FLUSH"), command("EVALSHA", shas[0], 0)) == [OK, NO_SCRIPT]
    assert rig.follower.read(CountScripts()) == 0


def test_the_marker_shows_every_script():
    """The leader finds scripts by these bytes, without decoding."""
    for request in (ADD_ONE, ("EVALSHA_RO", ADD_SHA, 0), ("SCRIPT", "LOAD", "x")):
        for wrapped in (request, ("RAFTKV.ONCE", SESSION, 1, 0, *request)):
            assert SCRIPT_MARKER in encode_commands([parse_request(words(wrapped), database=3)])
    assert SCRIPT_MARKER in encode_commands([command("RAFTKV.ONCE", SESSION, 1, 0, *transaction(ADD_ONE))])
