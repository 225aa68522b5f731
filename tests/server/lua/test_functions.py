"""Functions in the state machine and the Lua process: records, limits, and the variables of a library."""

from codecs import BOM_UTF8

import pytest

from raftkv.kv.apply.growth import may_grow
from raftkv.kv.replies import OK, CommandError, Failure
from raftkv.kv.stored_scripts import libraries
from raftkv.kv.stored_scripts.library_format import MAX_SOURCE_BYTES, encode_libraries
from raftkv.server.lua.process import LuaProcess
from tests.server.lua.inline import shared_process
from tests.server.lua.libraries import COUNTER, library
from tests.server.lua.rig import Rig, command

CALL = ("FCALL", "f", 0)


def loaded(source, process=None):
    rig = Rig(process or shared_process())
    assert rig.do("FUNCTION", "LOAD", source) == b"lib"
    return rig


@pytest.fixture
def small_process():
    process = LuaProcess("n1", 60_000, 16 << 20)
    yield process
    process.release()


def test_a_call_sees_a_load_in_its_own_entry(monkeypatch):
    monkeypatch.setattr(shared_process(), "monotonic_ms", lambda: 0)  # a slow dry run would defer the last commands
    loads = [command("FUNCTION", "LOAD", "REPLACE", library(f"return {number}")) for number in (1, 2)]
    replies = Rig(shared_process()).run(loads[0], command(*CALL), loads[1], command(*CALL))
    assert replies == [b"lib", 1, b"lib", 2]


def test_a_transaction_may_change_libraries():
    members = [3, "FUNCTION", "DELETE", "lib", 3, *CALL, 3, "FUNCTION", "LOAD", COUNTER, 3, *CALL]
    assert loaded(COUNTER).do("RAFTKV.EXEC", 0, *members) == [OK, Failure("ERR", "Function not found"), b"lib", 1]
    with pytest.raises(CommandError, match="not allowed"):
        command("RAFTKV.EXEC", 0, 2, "FUNCTION", "KILL")


def test_a_record_does_not_fit_another_version_of_its_library():
    old, new = loaded(library("return 1")), loaded(library("return 2"))
    records = old.records(old.batch(command(*CALL)))
    [reply] = new.apply(new.batch(command(*CALL)), records)
    assert getattr(reply, "code", None) == "DEFERRED"


def test_a_record_fits_no_other_function_or_load():
    source = library("return 1", before="redis.register_function('g', function() return 2 end)")
    loads = [("FUNCTION", "LOAD", "REPLACE", library(f"return {number}")) for number in (1, 2)]
    for recorded, applied in ((CALL, ("FCALL", "g", 0)), loads):
        first, second = loaded(source), loaded(source)
        [reply] = second.apply(second.batch(command(*applied)), first.records(first.batch(command(*recorded))))
        assert getattr(reply, "code", None) == "DEFERRED"


def test_a_load_that_is_not_committed_changes_no_function():
    rig, other = loaded(library("return 1")), Rig(shared_process())
    other.dry_run(other.batch(command("FUNCTION", "LOAD", library("return 2")), command(*CALL)))
    assert rig.do(*CALL) == 1


def test_variables_last_until_the_library_is_loaded_again():
    rig = loaded(COUNTER)
    assert rig.do(*CALL) == 1
    assert isinstance(rig.do("FUNCTION", "LOAD", COUNTER), Failure)
    assert [rig.eval("return 0"), rig.do("SCRIPT", "FLUSH"), rig.do("FLUSHALL"), rig.do(*CALL)] == [0, OK, OK, 2]
    rig.do("FUNCTION", "LOAD", "REPLACE", COUNTER)
    assert rig.do(*CALL) == 1


def test_variables_do_not_reflect_an_undone_transaction():
    """The script's result has no room in the entry, which aborts it without ending the Lua process."""
    rig = loaded(COUNTER)
    batch = rig.batch(command("RAFTKV.EXEC", 0, 3, *CALL, 3, "EVAL", "return ('x'):rep(9999)", 0))
    [reply] = rig.apply(batch, rig.dry_run(batch, entry_room=5_000).records)
    assert isinstance(reply, Failure)
    assert rig.do(*CALL) == 1


def test_variables_do_not_reflect_a_call_that_follows_an_aborted_script():
    """The replay of such a batch can defer the call, which then runs again."""
    rig = loaded(COUNTER)
    batch = rig.batch(command("EVAL", "return ('x'):rep(9999)", 0), command(*CALL))
    run = rig.dry_run(batch, entry_room=5_000)
    assert [bool(record.aborted) for record in run.records] == [True, False]
    rig.apply(batch, run.records)
    assert rig.do(*CALL) == 1


def test_variables_do_not_reflect_the_code_after_a_failed_call():
    rig = loaded(COUNTER)
    rig.do("SET", "k", "text")
    assert isinstance(rig.do("FCALL", "f", 1, "k"), Failure)
    assert rig.do(*CALL) == 1


def test_a_function_gets_no_arguments_of_an_earlier_script():
    rig = loaded(library("return type(rawget(_G, 'ARGV'))"))
    rig.eval("return 1", "secret")
    assert rig.do(*CALL) == b"nil"


def test_a_library_may_have_a_bom_and_crlf():
    assert loaded(BOM_UTF8 + COUNTER.replace("\n", "\r\n").encode()).do(*CALL) == 1


def test_a_script_may_use_the_api_of_valkey():
    rig = loaded(library("server.call('set', 'k', 'v') return server.pcall('get', 'k')").replace("redis.", "server."))
    assert rig.do(*CALL) == b"v"
    assert rig.eval("return {server.call('get', 'k'), server.SERVER_NAME}") == [b"v", b"raftkv"]
    assert rig.eval("return {type(server.VALKEY_VERSION_NUM), type(redis.VALKEY_VERSION_NUM)}") == [b"number", b"nil"]


def test_os_has_only_a_clock():
    rig = Rig(shared_process())
    assert rig.eval("return {next(os), next(os, 'clock')}") == [b"clock"]
    assert rig.eval("local began = os.clock() for _ = 1, 1e6 do if os.clock() > began then return 1 end end") == 1


def test_only_loading_counts_as_growth():
    requests = [("FUNCTION", "LOAD", COUNTER), ("FUNCTION", "DELETE", "lib"), ("FUNCTION", "FLUSH"), CALL]
    assert [may_grow(command(*request)) for request in requests] == [True, False, False, False]


def test_an_oversized_library_is_refused_before_the_log():
    with pytest.raises(CommandError, match=str(MAX_SOURCE_BYTES)):
        command("FUNCTION", "LOAD", COUNTER + " " * MAX_SOURCE_BYTES)


@pytest.mark.parametrize(("limit", "value"), [("MAX_FUNCTIONS", 2), ("MAX_TOTAL_BYTES", 2 * len(COUNTER))])
def test_the_limits_count_all_libraries(monkeypatch, limit, value):
    monkeypatch.setattr(libraries, limit, value)
    rig = loaded(COUNTER)
    before = rig.do("FUNCTION", "DUMP")
    payload = encode_libraries(library("", name, name).ljust(len(COUNTER) - 1).encode() for name in "ab")
    assert f"the limit is {value}" in rig.do("FUNCTION", "RESTORE", payload).message
    assert rig.do("FUNCTION", "DUMP") == before
    assert rig.do("FUNCTION", "RESTORE", payload, "FLUSH") == OK


@pytest.mark.long
@pytest.mark.parametrize(
    ("code", "cause"),
    [
        ("while true do end", "FUNCTION LOAD timeout"),
        ("local s = 'x' while true do s = s .. s end", "script_memory_bytes"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("for i = 1, 10001 do redis.register_function('f' .. i, function() end) end", "the limit is 10000"),
        ("redis.register_function(('n'):rep(257), function() end)", "at most 256 bytes"),
    ],
)
def test_a_load_beyond_a_limit_changes_nothing(small_process, code, cause):
    rig = loaded(library("return 1"), small_process)
    assert cause in rig.do("FUNCTION", "LOAD", "REPLACE", library("return 2", before=code)).message
    assert rig.do(*CALL) == 1


@pytest.mark.long
def test_libraries_leave_their_memory_to_a_script(small_process):
    fill = "for i = 1, 1100 do held[#held + 1] = i .. block end return #held"
    variables = "local held, block = {}, ('x'):rep(10000) "
    rig = loaded(library(fill, before=variables), small_process)
    assert [rig.do(*CALL), rig.do(*CALL), rig.eval(variables + fill)] == [1100] * 3
