"""Scripts that list and convert packed hashes and sets."""

from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, command

LIST = """
redis.call('HSET', 'h', 'm', 3)
redis.call('HDEL', 'h', 'z')
redis.call('HSET', 'h', 'z', 4)
redis.call('SADD', 's', 10, -1, 9)
return {redis.call('HGETALL', 'h'), redis.call('SMEMBERS', 's')}
"""

GROW = (
    "for n = 1, 600 do redis.call('HSET', 'h', n, n) end return {redis.call('HGET', 'h', 'a'), redis.call('HLEN', 'h')}"
)


def test_a_script_sees_the_order_of_redis():
    """That includes its own changes."""
    rig = Rig(shared_process())
    rig.do("HSET", "h", "z", 1, "a", 2)
    assert rig.eval(LIST) == [[b"a", b"2", b"m", b"3", b"z", b"4"], [b"-1", b"9", b"10"]]


def test_only_the_committed_run_converts_a_hash():
    """A replay that is undone leaves the hash packed. One that is kept converts it between two calls."""
    rig = Rig(shared_process())
    rig.do("HSET", "h", "z", 1, "a", 2)
    script = command("EVAL", GROW, 0)
    stale = rig.records(rig.batch(script))
    rig._sequence -= 1  # that batch never enters the log
    undone = Rig(shared_process())
    undone.do("HSET", "h", "z", 1, "a", 2)
    undone.apply(undone.batch(command("HSET", "h", "m", 3), script), stale)
    assert undone.machine.read(command("HKEYS", "h")) == [b"z", b"a", b"m"]
    assert rig.run(script) == [[b"2", 602]]
    assert rig.machine.read(command("OBJECT", "ENCODING", "h")) == b"hashtable"
