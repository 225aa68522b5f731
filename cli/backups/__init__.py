"""The `raftkv backup` commands that look into a backup or roll it back. `raftkv.admin.backups` does the work.

::

    options       the options that all `raftkv backup` commands share
    location      opening SRC or DEST, and waiting for a store that fails
    listing       `backup list`
    export        `backup export`
    wait          `backup wait`
    rollback      `backup rollback`
    prune         `backup prune`
"""
