"""Redis commands that raftkv does not implement, with the advice that their error message gives."""

from typing import Final

_ADVICE: Final = {
    "use DUMP here and RESTORE on the other server": "migrate",
    "a node replicates only within its own cluster; export data with SCAN and DUMP": "psync replconf sync",
    "use RAFTKV.TRANSFER to transfer leadership; a failed leader is replaced automatically": "failover",
    "modules are not supported": "ft.search ft.create json.get json.set json.mget bf.add bf.exists ts.add ts.range",
    "INFO server reports the version": "lolwut",
    "every acknowledged write is already on disk on a majority; use WAIT to wait for more nodes": "waitaof",
}

UNSUPPORTED: Final = {name: advice for advice, names in _ADVICE.items() for name in names.split()}
"""Maps a lower-case command name to its advice."""
