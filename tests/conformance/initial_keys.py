"""The requests that create keys of every type before a comparison with Redis."""

from tests.conformance.grammar import Words

FURNITURE: list[Words] = [
    line.split()
    for line in (
        b"mset s1 10 s2 foobar bits \xf0\x01",
        b"hset h1 a 1 b x c 1.5",
        b"hset h2 22 v",
        b"rpush l1 x y z x 1",
        b"rpush l2 y",
        b"sadd m1 m n a b 1",
        b"sadd m2 n b c",
        b"sadd m3 m",
        b"zadd z1 1 m 1 n 2 mm 3 a",
        b"zadd z2 -3 m 2.5 b",
        b"zadd z3 0 a 0 b 0 c 0 m",
        b"xadd x1 1-1 f v",
        b"xadd x1 3-1 f w g x",
        b"xadd x2 3-2 f v",
        b"xgroup create x1 g 0",
        b"xgroup create x1 h 1-1",
        b"xgroup create x2 g 0",
        b"xreadgroup group g c count 1 streams x1 >",
        b"expire s2 100000",
        b"expire h2 100000",
    )
]
"""What there is at the beginning, so that most requests find something."""
