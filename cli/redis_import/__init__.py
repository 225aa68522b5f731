"""`raftkv import redis`. `raftkv.admin.redis_import` does the work.

::

    command  the command and its options
    details  the exact rules that `raftkv help` prints for it
    console  what the user of --follow sees, and the request to finish
"""
