"""Counts the steps of a recovery: each request of the command or the first node that changes a node, and each sync of a node that takes part."""

import asyncio
import os

from raftkv.admin.peer_ports import PeerPorts
from raftkv.codec.operator_requests import Describe
from raftkv.server.recovery import beginning, record
from tests.server_sim.world.scheduler import current_process


class Steps:
    """Calls `strike` with the process that takes the step `number`. A sender then pauses for the seconds returned.

    A request is two steps: before it is sent, and after its reply. `kinds` selects "requests", "syncs" or both.
    """

    def __init__(self, number, kinds, strike):
        self.count, self._number, self._strike = 0, number, strike
        if "requests" in kinds:
            self._count_requests()
        if "syncs" in kinds:
            self._count_syncs()

    def _step(self):
        self.count += 1
        return self._strike(current_process()) if self.count == self._number else None

    def _count_requests(self):
        def counting(ask):
            async def counted(*arguments):
                if any(isinstance(one, Describe) for one in arguments):
                    return await ask(*arguments)
                await asyncio.sleep(self._step() or 0)
                reply = await ask(*arguments)
                await asyncio.sleep(self._step() or 0)
                return reply

            return counted

        PeerPorts.ask, beginning.ask_node = counting(PeerPorts.ask), counting(beginning.ask_node)

    def _count_syncs(self):
        sync, store, storing = os.fsync, record.RecordFile.store, set()

        def counted(descriptor):
            process = current_process()
            recoveries = getattr(getattr(process, "server", None), "_recoveries", None)
            if process in storing or (recoveries and recoveries.is_held):
                self._step()
            sync(descriptor)

        def noted(file, content):
            storing.add(process := current_process())
            try:
                store(file, content)
            finally:
                storing.discard(process)

        os.fsync = os.fdatasync = counted
        record.RecordFile.store = noted
