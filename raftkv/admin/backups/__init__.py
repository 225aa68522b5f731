"""Looks into backups, without a cluster.

::

    export     copies the state of one moment, for `raftkv.admin.transfer.export`
"""
