"""`raftkv import redis`. `raftkv.admin.redis_import` does the work.

::

    command  the command and its options
    console  what the user of --follow sees, and the request to finish
"""
