"""All families of commands. Whatever has their methods derives from this."""

from __future__ import annotations

from raftkv.client.hashes import HashCommands
from raftkv.client.keys import KeyCommands
from raftkv.client.lists import ListCommands
from raftkv.client.server import ServerCommands
from raftkv.client.sets import SetCommands
from raftkv.client.sorted_sets import SortedSetCommands
from raftkv.client.streams import StreamCommands
from raftkv.client.strings import StringCommands


class Commands(StringCommands, KeyCommands, HashCommands, ListCommands, SetCommands, SortedSetCommands, StreamCommands, ServerCommands):
    """All command methods. Clients, pipelines and transactions inherit them."""
