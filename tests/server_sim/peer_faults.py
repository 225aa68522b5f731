"""Makes a peer fail exactly between two requests. Each request to a peer port has a connection of its own.

| fault | what happens to the peer before the dial with the chosen number |
|---|---|
| crash | it is killed, and stays down for longer than a command waits |
| restart | it is killed, and starts again once the request has failed |
| empty | it restarts without its directory, before the request is sent |
| unreachable | the sender cannot reach it for longer than a command waits |
| timeout | the sender cannot reach it for as long as one request waits |
"""

import greenlet

from tests.server_sim import log
from tests.server_sim.world import tcp
from tests.server_sim.world.network import NETWORK
from tests.server_sim.world.scheduler import SCHEDULER

SECONDS = {"crash": 8, "restart": 0.05, "empty": 0.05, "unreachable": 8, "timeout": 2.1}
"""How long each fault lasts."""


class HeldDial:
    """Counts the dials to the peer ports of `hosts`, by `sender` or by any process, and holds the one with `number` back.

    It then wakes the operator, who calls `fail`. `peer` is the host that was dialed.
    """

    def __init__(self, hosts, number, sender=None):
        self.count, self.peer = 0, None
        self._send_syn, operator = tcp.Dial._send_syn, greenlet.getcurrent()

        def counting(dial, retry_s):
            peers = [host for host in hosts if (host.address, host.peer_port) == dial._remote]
            is_new = retry_s == tcp.FIRST_SYN_RETRANSMISSION_S and not self.peer
            is_counted = is_new and peers and sender in (None, dial._process)
            self.count += bool(is_counted)
            if is_counted and self.count == number:
                self.peer, self._dial = peers[0], dial
                SCHEDULER.wake(operator)
            else:
                self._send_syn(dial, retry_s)

        tcp.Dial._send_syn = counting

    def close(self):
        tcp.Dial._send_syn = self._send_syn

    def fail(self, fault, control, *, may_wipe):
        """Let the dial meet `fault`, and return once that is over. `control` is the `Fleet` or the `Site`."""
        peer, sender = self.peer, self._dial._process
        fault = "restart" if fault == "empty" and not may_wipe else fault
        log.note("operator", f"{fault} of {peer.name}, before dial {self.count} by {sender.name}")
        dropped, was_running = set(), bool(peer.process)
        if fault in ("unreachable", "timeout"):
            pairs = {(sender.machine, peer.machine), (peer.machine, sender.machine)}
            dropped = pairs - NETWORK.dropped if peer.machine is not sender.machine else set()
            NETWORK.dropped |= dropped
        elif was_running and fault == "empty":
            control.wipe(peer)
            control.start(peer)
            control.pause(SECONDS[fault])
        elif was_running:
            control.kill(peer)
        self._send_syn(self._dial, tcp.FIRST_SYN_RETRANSMISSION_S)
        control.pause(SECONDS[fault])
        NETWORK.dropped -= dropped
        for machine, _ in dropped:
            machine.faulty_s = SCHEDULER.now_s
        if was_running:
            control.start(peer)
