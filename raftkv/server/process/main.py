"""A process that does nothing but run a node: it is told by signals, or by the end of its input, to stop."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import os
import signal
import sys

import structlog

from raftkv.errors import RaftkvError
from raftkv.server.process.logging import configure_logging
from raftkv.server.process.malloc import tune_allocator
from raftkv.server.process.rlimit import raise_limit
from raftkv.server.process.signals import STOP_SIGNALS, unblock_stop_signals
from raftkv.server.process.stdin_watch import when_input_ends
from raftkv.server.server import Server
from raftkv.server.settings import NodeSettings


def run(settings: NodeSettings) -> int:
    """Run a node until it is told to stop.

    Returns:
        The exit code: 0 after it was asked to stop (SIGTERM, SIGINT or, if the settings say so, the end of standard input), 1 when the
        node could not start or had to stop.
    """
    gc.freeze()  # to go through all that was loaded would be a twentieth of a restart
    gc.enable()  # who has started this process may have loaded it without
    configure_logging(settings)
    raise_limit()
    tune_allocator()
    events = structlog.get_logger("raftkv").bind(node=settings.name)
    try:
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            return runner.run(_serve_until_told(settings))
    except (RaftkvError, OSError) as error:
        events.error("node_cannot_run", kind=type(error).__name__, reason=str(error))
        return 1


def new_event_loop() -> asyncio.AbstractEventLoop:
    """The loop that a node runs on."""
    if sys.platform == "win32":
        return asyncio.new_event_loop()
    import uvloop

    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop


async def _serve_until_told(settings: NodeSettings) -> int:
    """Serve as a process that has nothing else to do, and is told by signals, or by the end of its input, to stop."""
    node, loop = Server(settings), asyncio.get_running_loop()
    for number in STOP_SIGNALS:
        try:
            loop.add_signal_handler(number, node.stop)
        except NotImplementedError:  # on Windows
            signal.signal(number, lambda *_: loop.call_soon_threadsafe(node.stop))
    unblock_stop_signals()
    if settings.stop_at_end_of_input:

        def input_ended() -> None:
            with contextlib.suppress(RuntimeError):  # the loop is closed: it has stopped already
                loop.call_soon_threadsafe(node.stop)

        when_input_ends(input_ended)
    code = await node.serve(gc.freeze)
    if node.storage_busy:  # the interpreter would wait for it, for ever if the disk hangs; to the directory this is a kill, which it survives
        os._exit(code)
    return code
