"""Data with the longest keys, fields and set members, and with sorted set members that are longer still."""

_NAME = b"n" * (1 << 20)
_KEYS = [_NAME[3:] + tag for tag in (b"{a}", b"{b}")]  # in different halves of the slots


def fill(call):
    """Write the data through `call`, which takes the words of a command."""
    for key in _KEYS:
        call("SET", key, "value", "PXAT", 4_000_000_000_000)
    call("HSET", "hash", _NAME, "value", "short", "value")
    call("SADD", "set", _NAME, "short")
    call("ZADD", "zset", 1, _NAME + b"2", 1, _NAME + b"1", 2, "short")


def long_data(call):
    """Read what `fill` has written."""
    return [
        [(call("GET", key), call("PEXPIRETIME", key)) for key in _KEYS],
        call("HGET", "hash", _NAME),
        call("SISMEMBER", "set", _NAME),
        call("ZRANGE", "zset", 0, -1, "WITHSCORES"),
    ]
