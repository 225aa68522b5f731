"""Uploads a node's new log entries to its continuous backup.

::

    entries   reads the next entries from a node's history
    branch    chooses the log segment that a leader continues, and adds to it
    position  how far a node's backup is known to reach
    lag       how much a node would lose now
    requests  what a node asks of its destination
    worker    runs those requests with a time limit, in a thread or a child process
    plain     keeps a node without the passphrase from uploading among encrypted backups
    adoption  which logs a recovery or a manual restore has superseded
    moving    checks the old and the new location when a cluster moves its backup
"""
