"""The stock asyncio event loop, with a selector that waits in the scheduler, and transports on simulated TCP."""

import asyncio
import time

import greenlet

from tests.server_sim.world import tcp
from tests.server_sim.world.scheduler import SCHEDULER, current_process
from tests.server_sim.world.sockets import Socket

_YIELD_SHARE = 0.2
"""How often a loop that has work lets other fibers run first. A switch costs about as much as a pass of the loop."""


class Transport(asyncio.Transport):
    """Connects a protocol to an endpoint. Its send buffer never fills."""

    def __init__(self, loop, endpoint, protocol):
        names = {"sockname": endpoint.local, "peername": endpoint.remote_name}
        super().__init__({**names, "socket": Socket(endpoint=endpoint)})
        self._loop, self._endpoint, self._protocol, self._is_paused = loop, endpoint, protocol, False
        endpoint.on_change = self._read_soon
        loop.call_soon(protocol.connection_made, self)
        self._read_soon()

    def _read_soon(self):
        self._loop.call_soon_threadsafe(self._read)

    def _read(self):
        endpoint, received = self._endpoint, self._endpoint.received
        if endpoint.is_closed or self._is_paused:
            return
        packets = []
        while received and received[0] != tcp.END:
            packets.append(received.popleft())
        if packets and (received or endpoint.error):
            self._read_soon()
        try:
            if packets:
                self._protocol.data_received(b"".join(packets))
            elif received:
                received.clear()
                if not self._protocol.eof_received():
                    self.close()
            elif endpoint.error:
                self._close(endpoint.error)
        except Exception as error:
            error.__traceback__ = error.__traceback__.tb_next  # a node ignores an error whose first frame is foreign
            self._loop.call_exception_handler({"message": "a protocol has failed", "exception": error})
            self._close(error)

    def write(self, data):
        if data and not self._endpoint.is_closed:
            self._endpoint.send(bytes(data))

    def write_eof(self):
        self._endpoint.send(tcp.END)

    def close(self):
        self._close(None)

    abort = close

    def _close(self, error):
        if not self._endpoint.is_closed:
            self._endpoint.close()
            self._loop.call_soon(self._protocol.connection_lost, error)

    def is_closing(self):
        return self._endpoint.is_closed

    def set_protocol(self, protocol):
        self._protocol = protocol

    def pause_reading(self):
        self._is_paused = True

    def resume_reading(self):
        self._is_paused = False
        self._read_soon()

    def get_write_buffer_size(self):
        return 0

    def set_write_buffer_limits(self, high=None, low=None):
        """Do nothing: the buffer is always empty."""


class Listener(asyncio.AbstractServer):
    def __init__(self, loop, factory, address):
        self.sockets = [Socket()]
        self.sockets[0].bind(address)
        self._loop, self._factory, self._place = loop, factory, (loop.process.machine, address[1])
        tcp.listeners[self._place] = loop.process, lambda endpoint: loop.call_soon_threadsafe(self._accept, endpoint)

    def _accept(self, endpoint):
        if self.sockets:
            Transport(self._loop, endpoint, self._factory())
        else:
            endpoint.close()

    def close(self):
        if self.sockets:
            self.sockets = []
            del tcp.listeners[self._place]

    async def wait_closed(self):
        """Return at once: `close` has freed the port."""


class EventLoop(asyncio.BaseEventLoop):
    """The event loop of the calling process. It is its own selector."""

    def __init__(self):
        super().__init__()
        self._selector, self.process, self._sleeper = self, current_process(), None
        self.time = time.monotonic  # it is called so often that the method around it costs

    def select(self, timeout_s):
        if timeout_s == 0 and SCHEDULER.rng.random() > _YIELD_SHARE:
            return
        self._sleeper = greenlet.getcurrent()
        SCHEDULER.block(timeout_s, may_have_task=False)
        self._sleeper = None

    def _write_to_self(self):
        if self._sleeper is not None:
            SCHEDULER.wake(self._sleeper)
            self._sleeper = None

    def _process_events(self, events):
        """Do nothing: endpoints schedule their own callbacks."""

    async def create_server(self, factory, host, port, **options):
        return Listener(self, factory, (host if isinstance(host, str) else host[0], port))

    async def connect_accepted_socket(self, factory, connection):
        protocol = factory()
        return Transport(self, connection.fileno().endpoint, protocol), protocol

    async def create_connection(self, factory, host, port, **options):
        outcomes, is_done = [], asyncio.Event()

        def done(outcome):
            outcomes.append(outcome)
            self.call_soon_threadsafe(is_done.set)

        dial = tcp.Dial(self.process, (host, port), done)
        try:
            await is_done.wait()
            if isinstance(outcomes[0], OSError):
                raise outcomes[0]
        except BaseException:
            dial.cancel()
            if outcomes and isinstance(outcomes[0], tcp.Endpoint):
                outcomes[0].close()
            raise
        protocol = factory()
        transport = Transport(self, outcomes[0], protocol)
        try:
            await asyncio.sleep(0)  # for `connection_made`
        except BaseException:
            transport.close()
            raise
        return transport, protocol
