"""Scripts that change and search a sorted set with a rank index."""

from raftkv.sim.checkers.ranks import check_indexes
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig, command

SCRIPT = """
for n = 1, 200 do redis.call('ZADD', 'z', 100 + n / 1000, ARGV[1] .. n) end
redis.call('ZREMRANGEBYRANK', 'z', 150, 159)
return redis.call('ZRANK', 'z', 'm250')
"""


def test_only_the_committed_run_changes_the_index():
    """A discarded dry run leaves nothing, and neither does a replay that is undone because its record no longer fits."""
    rig = Rig(shared_process())
    rig.do("ZADD", "z", *(part for number in range(300) for part in (number, f"m{number}")))
    assert rig.eval(SCRIPT, "a") == 440
    script = command("EVAL", SCRIPT, 0, "b")
    stale = rig.records(rig.batch(script))
    rig._sequence -= 1  # that batch never enters the log
    assert rig.apply(rig.batch(command("ZREM", "z", "m0"), script), stale)[0] == 1
    assert rig.machine.read(command("ZRANK", "z", "m250")) == 439
    check_indexes(rig.follower._store, 128)
