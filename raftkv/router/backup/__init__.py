"""Requests that wait for the continuous backup.

::

    waits.py         RAFTKV.WAITBACKUP, at the leader and at the other nodes
"""
