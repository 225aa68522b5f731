"""Deterministic algorithms that several commands share.

Modules:
    cursor     paging for SCAN, HSCAN, SSCAN and ZSCAN
    glob       Redis's glob patterns, without backtracking
    sampling   random elements from one seed
    sorting    sorting that lets other threads run
    floats     sorted set scores
    decimals   exact sums for INCRBYFLOAT and HINCRBYFLOAT
"""
