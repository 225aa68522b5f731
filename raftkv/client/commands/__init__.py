"""The command methods of the clients, one module for each Redis command group.

::

    combined.py     Commands, the class that inherits all groups
    strings.py      GET, SET, INCR and other string commands
    generic.py      DEL, EXPIRE, SCAN and other commands for keys of any type
    hashes.py       hashes, including field expiry
    lists.py        lists, including blocking pops
    sets.py         sets
    sorted_sets.py  sorted sets
    geo.py          positions in sorted sets
    streams.py      streams and consumer groups
    scripting.py    EVAL and SCRIPT
    server.py       PING, INFO, PUBLISH and commands for the whole database
"""

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.client.commands.combined import Commands
else:
    __getattr__, __dir__ = lazy_exports(__name__, {"combined": "Commands"})

__all__ = ["Commands"]
