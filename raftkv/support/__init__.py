"""Small modules that every layer may use. They know nothing of Raft or of the state machine.

::

    text/             files, durations and sizes as people write them; safe terminal output
    events            the logger, which follows the program's configuration
    polling           waiting for another process
    side_work         repeated work that a node can do without
    threads           threads that must never wait for a cluster
    forks             state that a forked child must not inherit
    dates             dates that a test's frozen clock does not reach
    histogram         durations counted in buckets, for the metrics
    hooks             what `raftkv.testing` observes of the other packages
    interpreter       finding a Python for child processes
    lazy              attributes of packages that are imported on first use
    native            calls into C
    resources         the process's limits on CPUs and memory
    slots             Redis Cluster's hash slots
    standard_streams  keeping a node's files off the standard descriptors
"""
