"""TIME, and the administrative commands that do little or nothing here: LATENCY, DEBUG, SAVE and so on.

A command never claims an effect that it does not have: SAVE fails and explains that there is nothing to save. Logs that
are not kept are reported as empty, and CONFIG GET shows them as disabled.
"""

from collections.abc import Callable, Sequence
from typing import Final

from raftkv.kv.arguments import printable
from raftkv.kv.replies import OK, Reply, Simple, fail
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.interfaces import NodeFacts

_DEBUG: Final = {b"sleep": 1, b"reload": None, b"loadaof": 0, b"set-active-expire": 1, b"quicklist-packed-threshold": 1}
"""The accepted DEBUG subcommands and their numbers of arguments (None for any). SLEEP has already been delayed when it
gets here. The others are no-ops, because no client could observe their effect."""


def diagnostics(facts: Callable[[], NodeFacts]) -> dict[str, Handler]:
    """Return the handlers of these commands. `facts` provides the time."""

    def time(connection: Connection, args: Sequence[bytes]) -> Reply:
        seconds, microseconds = divmod(facts().wall_us, 1_000_000)
        return [str(seconds).encode(), str(microseconds).encode()]

    return {
        "bgrewriteaof": _nothing_to_save,
        "bgsave": _nothing_to_save,
        "debug": _debug,
        "lastsave": _nothing_to_save,
        "latency|history": lambda connection, args: [],
        "latency|latest": lambda connection, args: [],
        "latency|reset": lambda connection, args: 0,
        "module|list": lambda connection, args: [],
        "replicaof": lambda connection, args: fail("REPLICAOF not allowed in cluster mode."),
        "save": _nothing_to_save,
        "shutdown": lambda connection, args: fail("a node is stopped by a signal to its process, not by a client"),
        "slaveof": lambda connection, args: fail("REPLICAOF not allowed in cluster mode."),
        "time": time,
    }


def _nothing_to_save(connection: Connection, args: Sequence[bytes]) -> Reply:
    fail("there is nothing to save: every acknowledged write is on the disks of a majority of the nodes")


def _debug(connection: Connection, args: Sequence[bytes]) -> Reply:
    name = args[0].lower()
    if name == b"help" and len(args) == 1:
        names = [each.decode().upper() for each in _DEBUG]
        return [Simple(line) for line in ("DEBUG <subcommand> [<arg> ...]. Subcommands are:", *names, "HELP")]
    if name not in _DEBUG or _DEBUG[name] not in (None, len(args) - 1):
        fail(f"unknown subcommand or wrong number of arguments for '{printable(args[0][:128])}'. Try DEBUG HELP.")
    return OK
