"""Full backups: a copy of every row of the state at one log position. See docs/internals/format-backup.md.

::

    manifest    the file that describes a backup and completes it
    pages       the data file: batches of rows, compressed and optionally encrypted
    encryption  keys derived from a passphrase
    archive     writing a backup, and reading one with all checks
    download    reading the rows from a node, over its client port
    unpack      filling an empty data directory from a backup
    retention   the names of scheduled backups, and deleting the old ones
    child       the process in which a node writes scheduled backups to a URL
    requests    what the node asks of that process
    watchdog    the limit on a backup's time without progress
"""
