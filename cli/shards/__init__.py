"""`raftkv shard`, and the options and tables for sharded clusters. `raftkv.admin.shards` does the work.

::

    commands  the subcommands of `raftkv shard`
    option    --group, for the commands that act on one group
    display   prints the groups
    previews  prints what enabling sharding or a split would do
    details   the exact rules that `raftkv help` prints
"""
