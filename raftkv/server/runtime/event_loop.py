"""The event loop on which a node runs, in its own process or embedded."""

import asyncio
import sys

from raftkv.support.standard_streams import fill_closed_descriptors


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create the event loop for a node: uvloop, except on Windows."""
    if sys.platform == "win32":
        return asyncio.new_event_loop()
    import uvloop

    fill_closed_descriptors()
    loop: asyncio.AbstractEventLoop = uvloop.new_event_loop()
    return loop
