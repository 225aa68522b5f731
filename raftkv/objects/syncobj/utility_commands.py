"""The commands of `TcpUtility`: PySyncObj's own, and those that a program adds in a `TCPTransport` subclass.

The program's transport is created, but it never listens or connects. It only holds the commands and formats their
replies.
"""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, Final

from pysyncobj.node import TCPNode
from pysyncobj.transport import TCPTransport, Transport

from raftkv.errors import InvalidSettings
from raftkv.objects.syncobj.admin import Answer
from raftkv.objects.syncobj.admin_protocol import Words
from raftkv.objects.syncobj.overrides import check_overrides, is_overridden

_BUILT_IN: Final = {
    "status": "_getStatus",
    "add": "_addNodeToCluster",
    "remove": "_removeNodeFromCluster",
    "set_version": "_setCodeVersion",
    "transfer": "_transferLeadership",
}
"""PySyncObj's commands, with the methods of `SyncObj` that execute them."""
_CALLED: Final = frozenset({"destroy", "setOnUtilityMessageCallback", "_onUtilityMessage", "_utilityCallback"})
_RECONNECTING: Final = frozenset({"_connectIfNecessary", "_connectIfNecessarySingle"})
"""Programs override these to survive failed name lookups, which a raftkv node does by itself."""


def check_transport(transport: object, kind: object) -> None:
    """Raise `InvalidSettings` unless the transport arguments of `SyncObj` at most add utility commands."""
    advice = "nodes speak raftkv's protocol over TCP, and a transportClass may only add utility commands"
    if transport is not None:
        raise InvalidSettings(f"transport is not supported: {advice}")
    if not (isinstance(kind, type) and issubclass(kind, TCPTransport)):
        raise InvalidSettings(f"transportClass is not a subclass of TCPTransport: {advice}")
    methods = {name for name in {*vars(Transport), *vars(TCPTransport)} if not name.startswith("__")}
    check_overrides(kind, TCPTransport, methods - _CALLED - _RECONNECTING, advice)


def create_transport(kind: type, owner: Any, own: TCPNode | None, others: set[TCPNode]) -> TCPTransport:
    """Return an idle transport of the class `kind` for the `SyncObj` `owner`, with the built-in commands added."""
    transport = kind(owner, own, others)
    owner.removeOnTickCallback(transport._onTick)  # it would listen and connect
    transport._ready = True
    for command, method in _BUILT_IN.items():
        transport.setOnUtilityMessageCallback(command, getattr(owner, method))
    return transport


def perform(
    transport: TCPTransport, in_tick: Callable[[Callable[[], None]], None], words: Words, answer: Answer
) -> None:
    """Execute a request, and reply as PySyncObj would.

    A program's own commands may read its state, so they are passed to `in_tick`. The built-in ones run at once.
    """
    command = words[0]

    def execute() -> None:
        try:
            if not transport._onUtilityMessage(SimpleNamespace(send=answer), list(words)):
                answer(f"there is no command {command}")
        except Exception as error:  # report any failure to the admin client
            answer(str(error) or type(error).__name__)

    known = command in transport._onUtilityMessageCallbacks
    if command not in _BUILT_IN and (known or is_overridden(transport, TCPTransport, "_onUtilityMessage")):
        in_tick(execute)
    else:
        execute()
