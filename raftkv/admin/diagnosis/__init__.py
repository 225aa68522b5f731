"""Finds the problems of a running cluster, for `raftkv health` and `raftkv doctor`. It changes nothing.

::

    health           decides whether the cluster is healthy
    doctor           runs all checks
    survey           asks the cluster's own nodes for their reports, and tests the quorum
    checks           turns a survey into findings, each with its next step; does no I/O
    backup_lag       says how many writes the continuous backup lacks
    backup_settings  compares the voters' backup locations and passphrases
    groups           surveys every group of a sharded cluster, and checks how they fit together
"""
