"""Clusters of node processes on this machine, for `raftkv cluster`, `raftkv demo`, `raftkv chaos` and tests.

::

    processes    starting, signalling and stopping the node processes
    supervisor   the main loop of `cluster start`
    registry     the files through which other commands find and restart the nodes of `cluster start`
    groups       the splits of `cluster start --groups`
    restart      rolling and simultaneous restarts
    writers      background writers that record which writes were acknowledged
    demo_worker  the worker of `raftkv demo`, and its task
"""
