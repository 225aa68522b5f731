"""Restores a state from a store: chooses the source, plans the replay, and carries it out.

::

    source      chooses the logs that a restore reads, for every command and every start
    groups      which groups of a sharded cluster belong together at a point in time
    plan        chooses the full backup and the log segments that lead to a point in time
    replay      rebuilds the state that a plan leads to
    automatic   the restore of a node that starts with `restore_if_empty`
    takeover    the start of a node with `take_over`
    later_runs  compares a data directory with what later runs have written

What a restore changes in the state is in `raftkv.kv.restore`.
"""
