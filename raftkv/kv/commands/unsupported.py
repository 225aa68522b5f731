"""Redis commands that raftkv does not implement, with the advice that their error message gives."""

from __future__ import annotations

from typing import Final

_ADVICE: Final = {
    "there are no commands on places here; keep them in a sorted set with a geohash for score": (
        "geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore"
    ),
    "there are no functions here, and only the scripts of some programs, by EVAL and EVALSHA; MULTI with WATCH does what others do": (
        "eval_ro evalsha_ro fcall fcall_ro"
    ),
    "read a value with DUMP and write it at the other server with RESTORE": "migrate",
    "a node copies its data to nodes of its own cluster alone; read them with SCAN and DUMP": "psync replconf sync",
    "RAFTKV.TRANSFER hands the leadership over, and a leader that dies is replaced by itself": "failover",
    "there are no modules here": "ft.search ft.create json.get json.set json.mget bf.add bf.exists ts.add ts.range",
    "INFO server tells the version": "lolwut",
    "every node takes every command, and none sends a client elsewhere": "asking",
    "every acknowledged write is on the disks of a majority; WAIT waits for more": "waitaof",
}

UNSUPPORTED: Final = {name: advice for advice, names in _ADVICE.items() for name in names.split()}
"""Maps a lower-case command name to its advice."""
