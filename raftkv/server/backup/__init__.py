"""A running node's backups. The formats and the requests to a store are in `raftkv.backup` and `raftkv.backup.continuous`.

::

    service.py        starts and stops the parts below, and replaces them when the settings change
    export.py         serves a consistent copy of the state, a page at a time
    schedule.py       the leader's full backups
    uploader.py       uploads new entries for the continuous backup
    confirmations.py  decides when a reply that waits for those uploads may be sent
    upkeep.py         checks that a full backup leads to those entries, and deletes old ones
    move.py           completes a move of the backup to another location
    outdated.py       with `restore_if_empty`, refuses a directory that lacks writes of its backup
    last_backup.py    with `restore_if_empty` and no history, the full backup at a stop
    fenced.py         with `take_over`, a replaced node's wait for its successor
    bridge.py         how their threads reach the event loop
"""
