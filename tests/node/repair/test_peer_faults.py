"""A peer fails at each request of a log repair. Its silence must never count as proof that it lacks the entries."""

from itertools import count

import pytest

from raftkv.codec.peer_messages import EntriesRequest
from raftkv.node.repair.log_repair import ASK_AGAIN_MS, LOST_MS, SECONDHAND_TIMEOUT_MS, Ending
from tests.node.repair.repairing_nodes import FOUR, TICK_MS, Party

OUTAGE_MS = SECONDHAND_TIMEOUT_MS + ASK_AGAIN_MS
FAULTS = "crash", "restart", "empty", "unreachable", "timeout"


class FailingParty(Party):
    """n1 repairs three batches. The peer that gets its request number `at` suffers `fault` first."""

    def __init__(self, at, fault, leader, **logs):
        super().__init__()
        self.add("n1", FOUR, [1, 2, 3])
        for name, batches in logs.items():
            self.add(name, batches)
        self.leader, self.failed, self.answered_ms, self.now_ms = leader, None, {}, 0
        self._numbers, self._at, self._fault, self._back_ms = count(1), at, fault, 0
        self.begin()

    def _sends(self, sender):
        send = super()._sends(sender)

        def failing(to, frame):
            if isinstance(frame, EntriesRequest) and next(self._numbers) == self._at:
                self.failed = to
                self._back_ms = self.now_ms + (OUTAGE_MS if self._fault in ("crash", "unreachable") else TICK_MS)
            if to == self.failed and self.now_ms < self._back_ms:
                return True
            self.answered_ms[to] = self.now_ms
            return send(to, frame)

        return failing

    def run_to_end(self):
        repair, breaks = self.repairs["n1"], self._fault in ("crash", "restart", "empty")
        while not self.endings and self.now_ms < max(self._back_ms, OUTAGE_MS) + 3 * ASK_AGAIN_MS:
            if breaks and self.failed and self.failed not in self.down and self.now_ms < self._back_ms:
                self.down.add(self.failed)
                repair.disconnected(self.failed)
            elif self.down and self.now_ms >= self._back_ms:
                self._restart(self.down.pop())
            else:
                self.now_ms += TICK_MS
                self.run(TICK_MS)
        return self.endings.get("n1")

    def _restart(self, name):
        if self._fault == "empty":
            self.add(name, ())
            self.drivers[name].open()
            self.leader = None if self.leader == name else self.leader
        self.repairs["n1"].connected(name)


def sweep(fault, leader, **logs):
    for at in range(1, 9):
        party = FailingParty(at, fault, leader, **logs)
        yield party, party.run_to_end()


@pytest.mark.parametrize("leader", ["n2", None])
@pytest.mark.parametrize("fault", FAULTS)
def test_the_only_peer_with_the_entries_is_waited_for(fault, leader):
    for party, ending in sweep(fault, leader, n2=FOUR, n3=()):
        if (fault, party.failed) == ("empty", "n2"):
            assert ending is None
        else:
            assert ending is Ending.RESTORED
            assert party.log("n1").entries == [batch[0] for batch in FOUR]


@pytest.mark.parametrize("fault", FAULTS)
def test_only_a_leader_that_still_answers_lets_the_log_be_truncated(fault):
    for party, ending in sweep(fault, "n2", n2=FOUR[:1], n3=()):
        assert ending is (Ending.TRUNCATED if party.leader else None)
        if ending:
            assert "n2" not in party.down
            assert party.now_ms - party.answered_ms["n2"] <= ASK_AGAIN_MS + LOST_MS
            assert party.log("n1").entries == [FOUR[0][0]]
            assert party.drivers["n1"].wal.uncertain_through == 4
