"""TCP as Linux runs it, without congestion or full buffers.

A connection notices a vanished peer as a real one does: by a reset once another machine has the address, or by the
timeouts that the product has set on its socket.
"""

import errno
import os
import socket
from collections import deque
from itertools import count

from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

FIRST_RETRANSMISSION_S = 0.2
FIRST_SYN_RETRANSMISSION_S = 1.0
DEFAULT_GIVE_UP_S = 900
END = b""
"""The packet that closes one direction."""
_PROBE = None

listeners = {}
"""By machine and port: the process that listens there, and the function that takes a new `Endpoint`."""
fatal_words = {}
"""By process: the bytes from whose packet on a connection of that process delivers nothing, and reports no error."""
_dialed = {}
"""By process and remote address: the connections."""
_endpoints = []
_ports = count(40_000)


def error_of(number):
    return OSError(number, os.strerror(number))


class Endpoint:
    """One end of a connection. `on_change` is called when `received` or `error` has changed."""

    def __init__(self, process, local, remote):
        self.process, self.local, self.remote = process, local, remote
        self.remote_name = remote if remote[1] else ""
        """What `getpeername` returns. The ends of a `pair` have no name."""
        self.other, self.error, self.is_closed = None, None, False
        self.is_gone = False
        """Whether its machine has forgotten it."""
        self.received = deque()
        self.on_change = lambda: None
        self._options = {}
        self._unsent, self._arrival_s, self._received_s = [], 0.0, SCHEDULER.now_s
        self._stalled_since_s = None
        _endpoints.append(self)

    def set_option(self, level, option, value):
        if level == socket.IPPROTO_TCP:
            self._options[option] = value
            if option == socket.TCP_KEEPIDLE:
                SCHEDULER.later(value, self._keep_alive)

    def send(self, packet):
        if (word := fatal_words.get(self.process)) and packet and word in packet:
            self.is_gone = True
        if not self.is_gone:
            delay_s = NETWORK.draw_delay_s(self.process.machine, self.remote[0])
            self._arrival_s = max(self._arrival_s + 1e-8, SCHEDULER.now_s + delay_s)
            SCHEDULER.later(self._arrival_s - SCHEDULER.now_s, self._arrive, packet)

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            self.send(END)

    def _arrive(self, packet):
        self._unsent.append(packet)
        if self._stalled_since_s is None and not self._transmit():
            self._stalled_since_s = SCHEDULER.now_s
            SCHEDULER.later(FIRST_RETRANSMISSION_S, self._retransmit, FIRST_RETRANSMISSION_S)

    def _transmit(self):
        """Deliver the unsent packets if the link allows it. Return whether the other machine's answer arrives."""
        machine, other = self.process.machine, self.other
        if (target := NETWORK.route(machine, self.remote[0])) is None:
            return False
        is_answered = NETWORK.route(target, self.local[0]) is machine
        packets, self._unsent = self._unsent, []
        if other.is_gone or other.process.machine is not target or (other.is_closed and any(packets)):
            if is_answered:  # after the packets that are already on their way back
                SCHEDULER.later(max(other._arrival_s - SCHEDULER.now_s, 0) + 1e-6, self.fail, errno.ECONNRESET)
        else:
            other._received_s = SCHEDULER.now_s
            other.received.extend(packet for packet in packets if packet is not _PROBE)
            other._notify()
        return is_answered

    def _retransmit(self, waited_s):
        give_up_s = self._options.get(socket.TCP_USER_TIMEOUT, DEFAULT_GIVE_UP_S * 1000) / 1000
        left_s = self._stalled_since_s + give_up_s - SCHEDULER.now_s
        if self.is_gone or left_s < 1e-6:
            self.fail(errno.ETIMEDOUT)
        elif self._transmit():
            self._stalled_since_s = None
        else:
            SCHEDULER.later(min(2 * waited_s, left_s), self._retransmit, 2 * waited_s)

    def _keep_alive(self):
        if not (self.is_closed or self.is_gone):
            idle_s = self._options[socket.TCP_KEEPIDLE]
            if (left_s := self._received_s + idle_s - SCHEDULER.now_s) <= 0:
                self.send(_PROBE)
            SCHEDULER.later(left_s if left_s > 0 else idle_s, self._keep_alive)

    def fail(self, number):
        """End the connection with the error `number`. What it has sent still arrives."""
        if not self.is_gone:
            self.error, self.is_gone = error_of(number), True
            self._notify()

    def _notify(self):
        if self.process.is_alive and not self.is_closed:
            self.on_change()


class Dial:
    """An attempt to connect. Unless it is cancelled, `done` is called with an `Endpoint` or an `OSError`."""

    def __init__(self, process, remote, done):
        self._process, self._remote, self._done = process, remote, done
        self._send_syn(FIRST_SYN_RETRANSMISSION_S)

    def cancel(self):
        self._done = None

    def _send_syn(self, retry_s):
        SCHEDULER.later(2 * NETWORK.draw_delay_s(self._process.machine, self._remote[0]), self._answer, retry_s)

    def _answer(self, retry_s):
        if self._done is None or not self._process.is_alive:
            return
        machine = self._process.machine
        target = NETWORK.route(machine, self._remote[0])
        if target is None or NETWORK.route(target, machine.address) is not machine:
            SCHEDULER.later(retry_s, self._send_syn, 2 * retry_s)
        elif (target, self._remote[1]) not in listeners:
            self._done(error_of(errno.ECONNREFUSED))
        else:
            owner, accept = listeners[target, self._remote[1]]
            local = machine.address, next(_ports)
            near, far = Endpoint(self._process, local, self._remote), Endpoint(owner, self._remote, local)
            near.other, far.other = far, near
            _dialed.setdefault((self._process, self._remote), []).append(near)
            accept(far)
            self._done(near)


def pair(process):
    """Return both ends of a connection within `process`."""
    place = process.machine.address, 0
    near, far = Endpoint(process, place, place), Endpoint(process, place, place)
    near.other, far.other = far, near
    return near, far


def endpoints_of(process):
    return [endpoint for endpoint in _endpoints if endpoint.process is process]


def end_process(process, *, closes):
    """Free the ports of `process`. Its machine `closes` its connections, unless that has lost its power."""
    for place in [place for place, (owner, _) in listeners.items() if owner is process]:
        del listeners[place]
    for endpoint in _endpoints:
        if endpoint.process is process:
            endpoint.is_gone |= not closes
            endpoint.close()
