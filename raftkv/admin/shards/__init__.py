"""Splits and resumes the groups of a sharded cluster, and lets other operations cover every group.

::

    groups    finds all groups from any node
    steps     has a group's leader log a step, and waits for it
    impact    what `enable` would break in this cluster
    add       takes running nodes through all steps to a new group
    usage     estimates a group's data by slot, and finds the boundary that halves it
    plan      a split's plan, and the harm that it would do
    split     starts a split, and follows it
    resume    gathers the groups' states, and carries out the plan of `raftkv.node.shards.resume`
    recreate  builds an empty replacement for a lost group
    choice    chooses the groups that an operation acts on
    copies    reads each slot once, for backups and exports
    backups   the directory with a backup of each group
    keys      requests and temporary names that stay within a slot
"""
