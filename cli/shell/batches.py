"""Groups the lines of a command file into batches that can be pipelined with the same results.

A batch holds only reads or only writes, each cheap enough that all fit the timeout of one command. The client's session
applies the writes once and in order, also across a failover. Every other line is a batch of its own.
"""

from collections.abc import Iterable, Iterator
from typing import Final

from raftkv.errors import InvalidRequest
from raftkv_cli.shell.script import Step

MAX_BATCH_BYTES: Final = 64 << 10
_MAX_WRITES: Final = 256
_MAX_READS: Final = 32
"""Lower, because each reply may be large."""
_WRITES: Final = frozenset(
    b"APPEND DECR DECRBY DEL EXPIRE EXPIREAT GEOADD HDEL HINCRBY HMSET HSET HSETNX INCR INCRBY LPUSH MSET PERSIST "
    b"PEXPIRE PEXPIREAT PSETEX RPUSH SADD SET SETEX SETNX SREM UNLINK XADD ZADD ZINCRBY ZREM".split()
)
_READS: Final = frozenset(
    b"EXISTS GET HEXISTS HGET HLEN LLEN PTTL SCARD SISMEMBER STRLEN TTL TYPE ZCARD ZSCORE".split()
)


def batches_of(steps: Iterable[Step]) -> Iterator[list[Step]]:
    """Yield `steps` in batches. An error in reading them is raised after the steps before it were yielded."""
    batch: list[Step] = []
    batch_limit = batch_bytes = 0
    problem = None
    try:
        for step in steps:
            limit, size = _limit(step), sum(map(len, step.words))
            if batch and (limit != batch_limit or len(batch) == limit or batch_bytes + size > MAX_BATCH_BYTES):
                yield batch
                batch, batch_bytes = [], 0
            batch.append(step)
            batch_limit, batch_bytes = limit, batch_bytes + size
    except InvalidRequest as error:
        problem = error
    if batch:
        yield batch
    if problem is not None:
        raise problem


def _limit(step: Step) -> int:
    """Return how many steps of this kind a batch may hold."""
    name = step.words[0].upper() if step.words and step.repeat == 1 else b""
    if name == b"SET" and b"GET" in map(bytes.upper, step.words[3:]):  # a session cannot keep many large replies
        return 1
    if name in _WRITES:
        return _MAX_WRITES
    return _MAX_READS if name in _READS else 1
