"""The node works for the clients that are still there."""

import itertools
from types import SimpleNamespace

import pytest

from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import OK
from raftkv.node.router.overload.admission_queue import WRITE_SHED
from raftkv.node.router.overload.departures import ABANDONED
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.committing import commit_all
from tests.node.router.overload.sessions import once, open_sessions

WRITE = "SET k " + "x" * 600
STEP_MS = 250


class Burst:
    """A leader that commits one large write in each step, and its clients."""

    def __init__(self, **settings):
        self.harness = RouterHarness(admission_window=1, large_write_cost=1_000, **settings)
        self.harness.lead()
        self.router = self.harness.router
        self.answers = self.harness.answers
        self.numbers = itertools.count(2)
        self.waiting = {}
        self.acknowledged = 0
        self.timed_out = []

    def send(self, line=WRITE, *, hang_up=False):
        number = next(self.numbers)
        self.router.open(number, "")
        self.harness.do(line, connection=number)
        if hang_up:
            self.router.ended(number)
        return number

    def run(self, seconds, producers=0, timeout_ms=5_000):
        """Keep `producers` clients waiting, which hang up after `timeout_ms`."""
        for _ in range(seconds * 1_000 // STEP_MS):
            for number, sent_ms in tuple(self.waiting.items()):
                if self.answers(number):
                    assert self.answers(number) == [OK]
                    self.acknowledged += 1
                    del self.waiting[number]
                elif self.harness.now_ms - sent_ms >= timeout_ms:
                    self.router.ended(number)
                    self.timed_out.append(number)
                    del self.waiting[number]
            while len(self.waiting) < producers:
                self.waiting[self.send()] = self.harness.now_ms
            self.harness.pass_time(STEP_MS)
            self.harness.commit()

    def time_out_one_client(self):
        """This takes a second."""
        number = self.send()
        self.run(1)
        self.router.ended(number)

    @property
    def duplicates(self):
        return sum(self.answers(number) == [OK] for number in self.timed_out)


def overloaded():
    burst = Burst()
    burst.run(8, producers=50)
    assert burst.router.departures.newest_first
    return burst


@pytest.mark.parametrize("settings", [{}, {"huge_bytes": 500, "timeout_ms": 60_000}], ids=["large", "huge"])
@pytest.mark.parametrize(
    ("producers", "timeout_ms"), [(10, 1_000), (50, 5_000), pytest.param(240, 30_000, marks=pytest.mark.long)]
)
def test_clients_that_time_out_get_the_full_capacity(producers, timeout_ms, settings):
    burst = Burst(**settings)
    burst.run(10 + timeout_ms // 1_000, producers, timeout_ms)
    acknowledged, duplicates = burst.acknowledged, burst.duplicates
    burst.run(10, producers, timeout_ms)
    assert burst.acknowledged - acknowledged >= 36
    assert burst.duplicates - duplicates <= 4


def test_clients_that_half_close_lose_nothing_while_no_other_waits():
    burst = Burst()
    clients = [burst.send(hang_up=True) for _ in range(40)]
    burst.run(10)
    assert [burst.answers(number) for number in clients] == [[OK]] * 40


def test_clients_that_half_close_lose_nothing_beside_patient_ones():
    burst = Burst()
    clients = [burst.send(hang_up=number < 30) for number in range(40)]
    burst.run(10)
    assert [burst.answers(number) for number in clients] == [[OK]] * 40


def test_writes_are_dropped_after_5_seconds_if_a_connected_client_waits():
    burst = Burst()
    clients = [burst.send(hang_up=True) for _ in range(40)]
    connected = burst.send()
    burst.time_out_one_client()
    burst.run(5)
    assert [burst.answers(number) for number in clients] == [[OK]] * 20 + [[ABANDONED]] * 20
    assert burst.answers(connected) == [OK]


@pytest.mark.parametrize(("later_s", "reply"), [(0, OK), (5, ABANDONED)])
def test_an_unread_client_counts_as_connected_if_it_came_much_later(later_s, reply):
    burst = Burst()
    clients = [burst.send(hang_up=True) for _ in range(30)]
    burst.time_out_one_client()
    burst.run(later_s)
    burst.router.departures.paused(1, burst.harness.now_ms)
    burst.run(8)
    assert burst.answers(clients[-1]) == [reply]


def test_no_write_follows_a_dropped_one():
    burst = overloaded()
    dropped = burst.timed_out[-1]
    burst.harness.do("SET later 1", connection=dropped)
    commit_all(burst.harness)
    assert burst.answers(dropped) == [ABANDONED] * 2
    assert burst.harness.replica.machine.read(Get(b"later")) is None


def test_a_file_that_keeps_moving_and_a_small_write_survive_a_burst():
    burst = overloaded()
    small, file = burst.send("SET small 1", hang_up=True), burst.send()
    for _ in range(9):
        burst.harness.do(WRITE, connection=file)
    burst.router.ended(file)
    burst.run(10, producers=50)
    assert (burst.answers(small), burst.answers(file)) == ([OK], [OK] * 10)


def test_a_patient_client_does_not_starve():
    burst = overloaded()
    patient = [burst.send() for _ in range(12)]
    burst.run(13, producers=50)
    assert [burst.answers(number) for number in patient] == [[OK]] * 12


def test_arrival_order_returns_once_it_serves_all_in_time():
    burst = overloaded()
    burst.run(8, producers=12)
    timed_out = len(burst.timed_out)
    burst.run(8, producers=12)
    assert (len(burst.timed_out), burst.router.departures.newest_first) == (timed_out, False)


def test_a_write_that_was_overtaken_in_its_socket_never_follows_its_resend():
    """The queue is empty by then, and the server has not read the hang-up."""
    burst = Burst()
    departures = burst.router.departures
    departures.opened(1, SimpleNamespace(input_bytes=0, has_hung_up=lambda: True))
    for number in (1, 2):
        departures.paused(number, burst.harness.now_ms)
    departures.overtakes(2)
    departures.read(1)
    assert burst.harness.do(WRITE) == [ABANDONED]


def test_session_writes_get_a_share_beside_a_long_queue():
    burst = Burst()
    open_sessions(burst.harness, 4)
    for _ in range(60):
        burst.send()
    burst.run(3)
    own = [burst.send(once(WRITE, session)) for session in range(4)]
    burst.run(3)
    assert [burst.answers(number) for number in own] == [[OK]] * 4


def test_time_in_the_socket_counts_while_the_disk_hangs():
    burst = Burst()
    burst.send()
    burst.send()
    burst.router.held_back(1, burst.harness.now_ms)
    burst.harness.pass_time(5_000)
    burst.harness.do(WRITE)
    burst.harness.pass_time(20)
    assert [reply.code for reply in burst.answers(1)] in (["UNCERTAIN"], ["CLUSTERDOWN"])


def test_a_client_whose_write_has_failed_no_longer_counts_as_waiting():
    """It still has a request in flight."""
    burst = Burst()
    burst.send()
    burst.harness.do("GET k", connection=burst.send())
    burst.router.front_end.overload.writes.prune(lambda run: WRITE_SHED)
    clients = [burst.send(hang_up=True) for _ in range(30)]
    burst.run(8)
    assert burst.answers(clients[-1]) == [OK]


def test_writers_in_their_sockets_shorten_the_pause_after_a_huge_write():
    burst = Burst(huge_bytes=500)
    burst.send()
    burst.send("SET small 1")
    burst.harness.pass_time(200)
    burst.router.departures.newest_first = True
    for number in range(100, 119):
        burst.router.departures.paused(number, burst.harness.now_ms)
    burst.harness.commit()
    following = burst.send()
    burst.harness.pass_time(20)
    burst.harness.commit()
    assert burst.answers(following) == [OK]
