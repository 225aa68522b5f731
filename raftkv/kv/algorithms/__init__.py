"""Deterministic algorithms that several commands share.

Modules:
    cursor     paging for SCAN, HSCAN, SSCAN and ZSCAN
    glob       Redis's glob patterns, without backtracking
    sampling   random elements from one seed
    sorting    sorting that lets other threads run
    floats     sorted set scores
    geohash    positions as scores, distances, and the ranges that cover an area
    trigonometry
               sine, cosine and arcsine that do not depend on the platform
    decimals   exact sums for INCRBYFLOAT and HINCRBYFLOAT
    fingerprint
               the hash of a reply, for RAFTKV.EXPECT
    msgpack_depth
               checks nesting depth without recursion
"""
