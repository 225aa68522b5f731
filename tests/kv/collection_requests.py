"""Random writes to two collections of each type and two HyperLogLogs, and the reads of them whose replies a node may keep."""

import contextlib

import pytest

from raftkv.kv.state.repeated_reads import RepeatedReads

_READS = """
hgetall h#; hkeys h#; hvals h#; smembers s#; sdiff s#; sinter s#; sunion s1 s2; lrange l# 0 -1; lrange l# 1 1
zrange z# 0 9 withscores; zrevrange z# 0 3; zrangebyscore z# 0 1 withscores limit 0 5; zrangebyscore z# -0 1 limit 0 5
zcount z# (0 2; zcount z# (-0 2; zlexcount z# - +; zrangebylex z# [a (c; zrangebylex z# (a [c; hgetall z#
lrange l# -9223372036854775808 9223372036854775807; zrangebyscore z# -inf inf limit 0 9223372036854775807
pfcount p#; pfcount p1 p2; pfcount h#
xrange x# - +; xrevrange x# + - count 1; xrange x# - + count 0; xrange x# (5-0 18446744073709551615
"""

_WRITES = """
hset H M M; hset H FIELDS; hdel H M; hincrby H n 1; hincrbyfloat H q 1.5; hsetnx H M M; hgetdel H fields 1 M
sadd S M; sadd S MEMBERS; srem S M; smove S S M; spop S; sunionstore|sinterstore|sdiffstore S S S
lpush|rpush L M M; rpush L MEMBERS; lpop|rpop L; lset L 0|1|-1 M; lrem L 0|1|-1 M; linsert L before M M
ltrim L 0|1 -1|-2|3; lmove L L left|right left|right; sort L alpha asc|desc store L; lmpop 1 L left count 2
zadd Z ch|xx|gt|nx|incr SCORE M; zadd Z SCORED; zincrby Z 1 M; zrem Z M; zpopmin|zpopmax Z; geoadd Z 1|2 3 M
zremrangebyscore Z SCORE SCORE; zremrangebyrank Z 0 0|100; zunionstore Z 2 Z Z weights -1 2; zrangestore Z Z 1 -1
xadd X 5-* M M; xadd X maxlen 3 5-* M M; xdel X ID; xtrim X maxlen 0|1|2; xsetid X 5-9; xgroup create X g 0 mkstream
xreadgroup group g c count 1 streams X >; xgroup destroy X g; xack X g ID; xautoclaim X g d 0 0
pfadd P M; pfadd P MEMBERS; pfmerge P P; setrange P 20|9000 a|b; setbit P 130|50000 0|1; append P a
rename ANY ANY; copy ONE TWO replace; del|unlink ANY; move ANY 1; copy ANY ANY db 1 replace; swapdb 0 1; set ANY LONG
"""

_EXPIRIES = """
hpexpire H 0|2|5|50 fields 1 M; hpersist H fields 1 M; hgetex H px 2|9 fields 1 M; hsetex H px 3 fields 1 M M
hsetex H keepttl fields 1 M M; pexpire ANY 2|5|50; persist ANY
"""


def _forms(text):
    return [form for line in text.strip().splitlines() for form in line.split("; ")]


READS = [form.replace("#", number) for number in "12" for form in _forms(_READS)]
SCORES = ("0", "-0", "1", "2", "2.5", "inf", "-inf")


def random_write(rng, *, expiries=True):
    """Return a request. In its form, a word in capitals stands for random arguments, and `|` separates choices."""
    kind, many = rng.choice("hslzxp"), range(rng.choice((3, 3, 140, 530)))
    words = {
        **{letter.upper(): lambda letter=letter: letter + rng.choice("112") for letter in "hslzxp"},
        "ANY": lambda: kind + rng.choice("112"),
        "ONE": lambda: kind + "1",
        "TWO": lambda: kind + "2",
        "M": lambda: rng.choice("abcd") * (1 if rng.random() < 0.93 else rng.choice((70, 3_000))),
        "SCORE": lambda: rng.choice(SCORES),
        "ID": lambda: f"5-{rng.randrange(4)}",
        "LONG": lambda: "v" * 60,
        "FIELDS": lambda: " ".join(f"f{number} {rng.choice('xy')}" for number in many),
        "MEMBERS": lambda: " ".join(map(str, many)),
        "SCORED": lambda: " ".join(f"{rng.choice(SCORES)} m{number}" for number in many),
    }
    form = "flushall|flushdb" if rng.random() < 0.003 else rng.choice(_forms(_WRITES) + _forms(_EXPIRIES) * expiries)
    return " ".join(words[word]() if word in words else rng.choice(word.split("|")) for word in form.split())


@contextlib.contextmanager
def fresh_replies():
    """Have every machine in this process compute its replies, and leave the kept ones as they are."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(RepeatedReads, "read", lambda self, read, command, keys: read(command, keys))
        yield
