"""Under sustained overload, session writes that would wait long are rejected at once and the others wait little."""

import itertools

import pytest

from raftkv.codec.resp import SKIPPED
from raftkv.kv.commands.strings import Get
from raftkv.kv.replies import OK, Failure, Reply
from raftkv.node.router.overload.admission_queue import WRITE_SHED
from tests.node.router.harness import RouterHarness
from tests.node.router.overload.sessions import once, open_sessions

LONG = "x" * 10_000
STEP_MS = 20


class Crowd:
    """A leader that does one long write in each step, and clients who come with one each."""

    def __init__(self, **settings: int) -> None:
        self.harness = RouterHarness(admission_window=10_000, **settings)
        self.harness.lead()
        open_sessions(self.harness, 2_000)
        self._numbers = itertools.count(2)
        self._waiting: dict[int, int] = {}
        self.told: list[tuple[int, Reply, int]] = []
        """Who was told what, and after how many milliseconds."""

    def come(self, *requests: str | list[bytes]) -> int:
        """Connect one more client, and return its number."""
        number = next(self._numbers)
        self.harness.router.open(number, "")
        self.harness.do(*requests or [once(f"SET key{number} {LONG}", number % 2_000)], connection=number)
        self._waiting[number] = self.harness.now_ms
        return number

    def fill(self) -> None:
        """Connect clients until one is rejected."""
        assert any(self.harness.answers(self.come()) for _ in range(1_000))

    def go_on(self, ms: int, arrivals: int, *, commits: bool = True) -> None:
        """For so long there are so many `arrivals` in each step; `told` has what came of that time alone."""
        self.told.clear()
        for _ in range(ms // STEP_MS):
            for _ in range(arrivals):
                self.come()
            for number in [number for number in self._waiting if self.harness.answers(number)]:
                self.told.append(
                    (number, self.harness.answers(number)[-1], self.harness.now_ms - self._waiting.pop(number))
                )
            self.harness.pass_time(STEP_MS)
            if commits:
                self.harness.commit()

    def waited_ms(self, reply: Reply) -> list[int]:
        """How long all had waited who were told `reply`."""
        return [ms for _, told, ms in self.told if told == reply]


def overloaded(**settings: int) -> Crowd:
    """Three times as many have been coming as can be served, for so long that those of the first seconds are gone."""
    crowd = Crowd(**settings)
    crowd.go_on(7_000, 3)
    return crowd


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"huge_bytes": len(LONG)}], ids=["bulk", "huge"])
def test_a_write_that_would_wait_long_is_rejected_at_once(settings: dict[str, int]) -> None:
    """As many are served as can be, each behind no more than a crowd; what is refused has not happened."""
    crowd = overloaded(**settings)
    crowd.go_on(2_000, 3)
    assert len(crowd.waited_ms(OK)) == 2_000 // STEP_MS
    assert max(crowd.waited_ms(OK)) <= (crowd.harness.settings.shed_min_clients + 2) * STEP_MS
    assert set(crowd.waited_ms(WRITE_SHED)) == {0}
    crowd.go_on(2_000, 3)
    told = list(crowd.told)
    crowd.go_on(2_000, 0)
    for number, reply, _ in told:
        assert (crowd.harness.replica.machine.read(Get(b"key%d" % number)) is not None) == (reply == OK)


@pytest.mark.long
def test_a_slight_overload_is_let_wait_longer() -> None:
    """But for no more than about a fifth of the time of a request."""
    crowd = overloaded()
    waited = []
    for _ in range(50):
        crowd.come()
        crowd.go_on(10 * STEP_MS, 1)
        waited += crowd.waited_ms(OK)
    assert 700 < max(waited) <= 1_100


@pytest.mark.long
@pytest.mark.parametrize("reconnect", [False, True])
def test_retries_alone_do_not_prolong_shedding(reconnect: bool) -> None:
    """Thirty clients who ask again as soon as they are told anything, on the same connection or a new one, stay when an overload ends."""
    crowd = overloaded()
    harness, told = crowd.harness, []
    numbers = [crowd.come() for _ in range(30)]
    for _ in range(3_000 // STEP_MS):
        for place, number in enumerate(numbers):
            if not harness.answers(number):
                continue
            told.append((harness.now_ms, harness.replies.pop(number)))
            if reconnect:
                harness.router.closed(number)
                numbers[place] = crowd.come()
            else:
                harness.do(once(f"SET again {LONG}", number), connection=number)
        harness.pass_time(STEP_MS)
        harness.commit()
    assert told[0][1] == [WRITE_SHED]
    assert {replies[0] for ms, replies in told if ms > harness.now_ms - 1_500} == {OK}


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, {"huge_bytes": len(LONG)}], ids=["bulk", "huge"])
def test_a_write_that_would_be_refused_need_not_be_parsed(settings: dict[str, int]) -> None:
    """That applies only to long writes in a session, during an overload or while memory is short."""
    crowd = overloaded(**settings)
    harness = crowd.harness
    crowd.fill()

    def sheds(name: bytes, size: int, *, must_wait: bool = False) -> bool:
        return harness.router.sheds(1, name, size, harness.now_ms, must_wait=must_wait)

    assert sheds(b"RAFTKV.ONCE", len(LONG))
    assert not sheds(b"RAFTKV.ONCE", 100)
    assert not sheds(b"SET", len(LONG), must_wait=True)
    crowd.go_on(1_000, 0)
    assert not sheds(b"RAFTKV.ONCE", len(LONG))
    assert sheds(b"RAFTKV.ONCE", len(LONG), must_wait=True)


def test_skipped_request_is_refused_in_order() -> None:
    """Inside a transaction that is the end of all of it. A client cannot send what stands for it."""
    crowd = Crowd()
    number = crowd.come("SET before 1", SKIPPED, list(SKIPPED), "MULTI", "SET inside 1", SKIPPED, "EXEC", "GET inside")
    crowd.go_on(100, 0)
    crowd.harness.confirm()
    before, skipped, sent, _, _, inside, executed, read = crowd.harness.answers(number)
    assert (before, skipped, inside, read) == (OK, WRITE_SHED, WRITE_SHED, None)
    assert [reply.code for reply in (sent, executed) if isinstance(reply, Failure)] == ["ERR", "EXECABORT"]


@pytest.mark.long
def test_a_burst_waits() -> None:
    """Also after an overload, of which nothing is remembered when the queue is empty and nobody has been refused for a while."""
    crowd = overloaded()
    crowd.go_on(1_200, 0)
    for _ in range(150):
        crowd.come()
    crowd.go_on(3_200, 0)
    assert [reply for _, reply, _ in crowd.told] == [OK] * 150


@pytest.mark.long
def test_a_burst_waits_behind_a_few_who_always_do() -> None:
    """That their queue is never empty does no harm."""
    crowd = Crowd()
    for _ in range(3):
        crowd.come()
    crowd.go_on(3_000, 1)
    for _ in range(150):
        crowd.come()
    crowd.go_on(3_200, 0)
    assert {reply for _, reply, _ in crowd.told} == {OK}


@pytest.mark.long
def test_a_few_clients_are_not_refused_for_what_they_keep_waiting() -> None:
    """They send no more than they are answered."""
    crowd = Crowd(shed_min_clients=200)
    for _ in range(150):
        crowd.come()
    crowd.go_on(4_000, 1)
    assert {reply for _, reply, _ in crowd.told} == {OK}


@pytest.mark.long
@pytest.mark.parametrize("phase_ms", range(0, 1_000, 200))
@pytest.mark.parametrize("stall_ms", [700, 900])
def test_one_stall_is_not_taken_for_what_the_cluster_can_do(stall_ms: int, phase_ms: int) -> None:
    """Many clients who each wait for half a second are not refused after it."""
    crowd = Crowd()
    for _ in range(25):
        crowd.come()
    crowd.go_on(3_000 + phase_ms, 1)
    crowd.go_on(stall_ms, 0, commits=False)
    crowd.go_on(3_000, 1)
    assert {reply for _, reply, _ in crowd.told} == {OK}


@pytest.mark.long
def test_a_much_smaller_write_is_served_under_overload() -> None:
    """A short write, and bulk that the fair queue takes soon."""
    crowd = overloaded(large_write_cost=1_000)
    crowd.fill()
    numbers = [crowd.come("SET short 1"), crowd.come(once(f"SET light {'x' * 1_000}"))]
    crowd.go_on(300, 3)
    assert [crowd.harness.answers(number) for number in numbers] == [[OK], [OK]]


@pytest.mark.long
def test_a_redis_client_is_not_shed() -> None:
    """It would not retry."""
    crowd = overloaded()
    crowd.fill()
    number = crowd.come("MULTI", f"SET inside {LONG}", "EXEC", f"SET behind {LONG}")
    crowd.go_on(2_000, 3)
    assert crowd.harness.answers(number)[-2:] == [[OK], OK]


@pytest.mark.long
@pytest.mark.parametrize("election", [False, True])
def test_a_cluster_that_stands_still_is_not_overloaded(election: bool) -> None:
    """Who comes then may wait for it."""
    crowd = overloaded()
    if election:
        crowd.harness.follow(None, 2)
    else:
        crowd.go_on(1_000, 0, commits=False)
    crowd.go_on(200, 3, commits=False)
    assert 0 not in crowd.waited_ms(WRITE_SHED)


def test_a_set_under_ack_leader_is_shed() -> None:
    """raftkv's client sends it without a session, and would report a long wait as `Uncertain` instead of `Busy`."""
    crowd = overloaded()
    harness = crowd.harness
    crowd.fill()
    number = crowd.come("RAFTKV.ACK leader", f"SET k {LONG}")
    assert harness.answers(number) == [OK, WRITE_SHED]
    assert harness.router.sheds(number, b"SET", len(LONG), harness.now_ms, must_wait=True)
