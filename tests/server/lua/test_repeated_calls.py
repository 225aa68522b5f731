"""A dry run checks and parses a repeated call once, unless the outcome could differ."""

from msgspec.structs import replace

from raftkv.kv.acl.changes import SetUser
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, command


def started_rig():
    """Starting the Lua process may take so long that the later scripts of that batch are deferred."""
    rig = Rig(shared_process())
    rig.eval("return 1")
    return rig


def test_a_call_is_checked_again_for_other_permissions():
    source = "return redis.call('incr', 'n')"
    allowed = command("EVAL", source, 0)
    replies = started_rig().run(allowed, replace(allowed, user=b"gone"), allowed, command("EVAL_RO", source, 0))
    assert [reply if type(reply) is int else reply.code for reply in replies] == [1, "ERR", 2, "ERR"]


def test_a_repeated_enqueue_is_checked_against_the_present_parents():
    rig = started_rig()
    rig.run(SetUser(b"app", (b"on", b"~own", b"+@all")))
    source = """return redis.call('raftkv.task.enqueue', 'child', 'own', 'f', '', 'AFTER', '["parent"]')"""
    enqueue = replace(command("EVAL", source, 0), user=b"app")
    first, _, second = rig.run(enqueue, command("RAFTKV.TASK.ENQUEUE", "parent", "secret", "f", ""), enqueue)
    assert first == 1
    assert getattr(second, "code", None) == "ERR"


def test_a_repeated_call_uses_the_selected_database():
    source = "redis.call('incr', 'n') redis.call('select', 1) return redis.call('incr', 'n')"
    assert Rig(shared_process()).eval(source) == 1


def test_a_repeated_random_call_draws_a_new_seed():
    rig = Rig(shared_process())
    rig.do("SADD", "s", *range(20))
    drawn = rig.eval("local all = {} for i = 1, 20 do all[i] = redis.call('srandmember', 's') end return all")
    assert len(set(drawn)) > 1


def test_a_repeated_sort_depends_on_the_current_type():
    source = """
        local function sort(add)
            redis.call('del', 'k')
            redis.call(add, 'k', 'b', 'a')
            return table.concat(redis.call('sort', 'k', 'by', 'nosort'))
        end
        return {sort('rpush'), sort('sadd'), sort('rpush')}
    """
    assert Rig(shared_process()).eval(source) == [b"ba", b"ab", b"ba"]


def test_each_repetition_counts_towards_the_size_of_the_record(monkeypatch):
    monkeypatch.setattr("raftkv.kv.scripts.dry_run.MAX_RECORD_BYTES", 1000)
    rig = Rig(shared_process())
    assert rig.eval("for i = 1, 100 do redis.call('incr', 'n') end").code == "ERR"
    assert rig.do("EXISTS", "n") == 0
