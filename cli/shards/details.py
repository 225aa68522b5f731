"""The exact rules that `raftkv help shard COMMAND` prints after the options, and ``--help`` leaves out."""

from typing import Final

ADD: Final = """\
Without an --ignore option, the command stops in four cases: if less than a tenth of the group's data would move; if a
new node's free space or quota is below the size of the group's state; if a new node would make no backups, fewer
backups, or backups with another passphrase; and if a client of database 0 has not asked for the slot map, unless
another client from the same library and host has asked.

You can also take the two steps separately, with `raftkv shard enable` and `raftkv shard split`. In the four cases,
`split` only warns. Between the two steps, you can test programs against the rules of a sharded cluster, although no
request is redirected yet.

A new group's history begins at its split. For an earlier point in time, use `raftkv backup create --at` on the group
from which the new group was split. Each Python client needs up to 0.5 seconds of CPU time at its first split.
"""

RESUME: Final = """\
If you omit a group that no other group remembers, or restore a backup from before the cluster was sharded, two groups
own the same slots. raftkv detects that only if the restored group keeps its old peer addresses, and the restored group
then stops. If a group's original nodes return after a restore, they are suspended only once another group has heard
from both the original and the restored group. So stop the original nodes yourself.

From a continuous backup, `backup restore`, `backup verify` and `export` take the groups that existed at the chosen
point in time. If --at is before a split, the new group is left out, because its parent still holds all the slots. If
you have restored the cluster to before a split, the new group is abandoned. Later restores leave that group out with a
warning, and its files stay until you delete them. If an abandoned group has continued to write, or was restored too,
the command fails and lists a --log for each group, so that you can restore the groups that you keep. If a parent was
lost before it had uploaded a split, both groups are taken with a warning, and the new group keeps its slots.
"""
