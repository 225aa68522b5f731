"""Requests that wait for the continuous backup.

::

    waits.py         RAFTKV.WAITBACKUP, at the leader and at the other nodes
    held_replies.py  with `take_over`, holds each reply until the backup has the state behind it
"""
