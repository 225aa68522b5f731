"""`raftkv backup`. `raftkv.admin.backup` and `raftkv.backup` do the work.

::

    commands    the group, and `backup create`, `verify` and `restore`
    continuous  what `verify` and `restore` do with a continuous backup
    groups      prints the backups of all groups of a sharded cluster
    listing     `backup list`
    export      `backup export`
    wait        `backup wait`
    rollback    `backup rollback`
    prune       `backup prune`
    options     the options that these commands share
    details     the exact rules that `raftkv help` prints for them
"""
