"""What a continuous backup keeps in its store: logs of entries, which a restore replays on a full backup.

It needs no machine version and no lock. The format and its rules are in docs/internals/format-backup-log.md.

::

    log_segments  the name and the file of a log segment, which holds consecutive entries
    header        the file that says whose log a directory is, and from which logs it descends
    log           the log segments and full backups of one epoch of a cluster
    catalog       all logs in a location, and which of them are the newest
    times         which log was running at a time, and what its clock showed
    claims        which of several nodes with `take_over` may answer
    successor     what the successor of a replaced instance has restored
    retention     deletes old log segments, and the backups of ancestors
    rereading     chooses again when a running cluster has deleted the chosen files
    parallel      several requests to a location at once
"""
