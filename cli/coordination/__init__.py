"""`raftkv lock`, `raftkv elect` and `raftkv watch`.

::

    commands    the three commands
    supervisor  runs a program for as long as a lock is held
    watchdog    a process that stops that program if the supervisor dies or hangs
"""
