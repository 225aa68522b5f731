"""`Commands`, which combines all command groups."""

from raftkv.client.commands.generic import KeyCommands
from raftkv.client.commands.geo import GeoCommands
from raftkv.client.commands.hashes import HashCommands
from raftkv.client.commands.lists import ListCommands
from raftkv.client.commands.scripting import ScriptCommands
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
    GeoCommands,
    StreamCommands,
    ScriptCommands,
    ServerCommands,
):
    """All command methods. Clients, pipelines and transactions inherit them."""
