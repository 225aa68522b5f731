"""RAFTKV.SHARDS and RAFTKV.SHARD. This module parses them, and the node's shard service executes them."""

from collections.abc import Sequence

import msgspec

from raftkv.kv.arguments import integer
from raftkv.kv.replies import OK, Reply, fail
from raftkv.kv.shards.state import Group
from raftkv.kv.shards.steps import Resume
from raftkv.node.router.connection import Connection, Handler
from raftkv.node.router.frontend.commands.context import CommandContext
from raftkv.node.router.frontend.commands.refusals import refusals
from raftkv.node.router.shards.map_readers import MapReaders


def shard_handlers(context: CommandContext, readers: MapReaders) -> dict[str, Handler]:
    """Return the handlers of both commands."""
    shards, growth = context.shards, context.operations.growth

    def status(connection: Connection, args: Sequence[bytes]) -> Reply:
        found = shards.status()
        return None if found is None else msgspec.json.encode(found)

    def split(connection: Connection, args: Sequence[bytes]) -> Reply:
        first, last, pause_ms = (integer(arg) for arg in args[:3])
        return shards.admin.split(first, last, pause_ms, [arg.decode("utf-8", "replace") for arg in args[3:]]).encode()

    def usage(connection: Connection, args: Sequence[bytes]) -> Reply:
        try:
            cursor = bytes.fromhex(args[1].decode())
        except ValueError:
            fail("invalid cursor")
        return growth().usage(None if args[0].lower() == b"coordination" else integer(args[0]), cursor)

    def move(connection: Connection, args: Sequence[bytes]) -> Reply:
        growth().move(args[0].decode("utf-8", "replace"))
        return OK

    def clients(connection: Connection, args: Sequence[bytes]) -> Reply:
        return msgspec.json.encode(readers.others(context.connections.values()))

    handlers: dict[str, Handler] = {
        "raftkv.shards": status,
        "raftkv.shard|check": lambda connection, args: shards.admin.check(),
        "raftkv.shard|clients": clients,
        "raftkv.shard|disable": lambda connection, args: shards.admin.disable(),
        "raftkv.shard|enable": lambda connection, args: shards.admin.enable(),
        "raftkv.shard|move": move,
        "raftkv.shard|node": lambda connection, args: growth().holdings(),
        "raftkv.shard|resume": lambda connection, args: shards.admin.resume(_parse(args[0], Resume)),
        "raftkv.shard|meet": lambda connection, args: shards.admin.meet(_parse(args[0], list[Group])),
        "raftkv.shard|retire": lambda connection, args: shards.admin.retire(),
        "raftkv.shard|split": split,
        "raftkv.shard|state": lambda connection, args: shards.admin.describe(),
        "raftkv.shard|suspend": lambda connection, args: shards.admin.suspend(),
        "raftkv.shard|usage": usage,
    }
    return {name: refusals()(handler) for name, handler in handlers.items()}


def _parse[Document](data: bytes, kind: type[Document]) -> Document:
    try:
        step = msgspec.json.decode(data, type=kind)
        msgspec.msgpack.encode(step)  # JSON has integers that the log cannot hold
    except (msgspec.DecodeError, UnicodeError, OverflowError, RecursionError) as error:
        fail(f"invalid slot map: {error}")
    return step
