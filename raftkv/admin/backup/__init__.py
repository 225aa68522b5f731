"""Looks into backups and rolls them back, without a cluster.

::

    listing    what a location holds, and which state a restore would take
    periods    the restorable periods of a log, and its gaps
    rollback   makes an earlier state the newest
    pruning    deletes superseded logs, or one side of a fork
    export     copies the state at one point in time, for `raftkv.admin.transfer.export`
"""
