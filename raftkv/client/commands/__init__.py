"""The command methods of the clients, one module for each Redis command group.

::

    strings.py      GET, SET, INCR and other string commands
    generic.py      DEL, EXPIRE, SCAN and other commands for keys of any type
    hashes.py       hashes, including field expiry
    lists.py        lists, including blocking pops
    sets.py         sets
    sorted_sets.py  sorted sets
    streams.py      streams and consumer groups
    server.py       PING, INFO, PUBLISH and commands for the whole database
"""

from __future__ import annotations

from raftkv.client.commands.generic import KeyCommands
from raftkv.client.commands.hashes import HashCommands
from raftkv.client.commands.lists import ListCommands
from raftkv.client.commands.server import ServerCommands
from raftkv.client.commands.sets import SetCommands
from raftkv.client.commands.sorted_sets import SortedSetCommands
from raftkv.client.commands.streams import StreamCommands
from raftkv.client.commands.strings import StringCommands


class Commands(
    StringCommands,
    KeyCommands,
    HashCommands,
    ListCommands,
    SetCommands,
    SortedSetCommands,
    StreamCommands,
    ServerCommands,
):
    """All command methods. Clients, pipelines and transactions inherit them."""
