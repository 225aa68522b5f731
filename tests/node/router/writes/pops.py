"""Requests whose reply holds the only copy of what they remove."""

POPS = [
    "LPOP l", "RPOP l 2", "LMPOP 1 l LEFT", "RPOPLPUSH l m", "LMOVE l m LEFT LEFT", "BLPOP l 1", "BRPOP l 0",
    "BLMPOP 0 1 l LEFT", "BRPOPLPUSH l m 0", "BLMOVE l m LEFT LEFT 0", "SPOP s", "SPOP s 2", "ZPOPMIN z", "ZPOPMAX z",
    "HGETDEL h FIELDS 1 f",
    "ZMPOP 1 z MIN", "BZPOPMIN z 0", "BZPOPMAX z 0", "BZMPOP 0 1 z MIN", "GETDEL k", "GETSET k v", "SET k v GET",
    "SET k v IFEQ job GET", "XREADGROUP GROUP g c NOACK STREAMS x >", "XREADGROUP GROUP g c BLOCK 0 STREAMS x >",
    "MULTI; INCR n; LPOP l; EXEC", "MULTI; BLPOP l 0; EXEC", "MULTI; LRANGE l 0 9; LTRIM l 10 -1; EXEC",
    "MULTI; GET k; DEL k; EXEC",
]  # fmt: skip
