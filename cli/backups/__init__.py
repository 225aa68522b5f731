"""The `raftkv backup` commands that look into a backup. `raftkv.admin.backups` does the work.

::

    options   the options that all `raftkv backup` commands share
    export    `backup export`
    wait      `backup wait`
"""
