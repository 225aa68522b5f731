"""Reads that do not go through the log.

Modules:
    get_runs         the fast path for pipelined GETs
    leaderless       hides what has expired from the local reads of a node without a leader
    unless_expired   finds the reads that must wait for an expiry
    answer_cache     what an embedding program has read, until an entry changes it
"""
