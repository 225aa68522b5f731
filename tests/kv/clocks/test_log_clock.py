"""The log's clock counts elapsed time and downtime; its offsets follow the wall clocks of the voters' majority."""

import pytest

from raftkv.kv.batch import NO_OFFSETS
from raftkv.kv.clocks.log_clock import SLEW_PERIOD_MS, STEP_PAUSE_MS, TIE_WAIT_MS, LogClock

HOUR = 3_600_000
YEAR = 365 * 24 * HOUR
NOW = 1_700_000_000_000
VOTERS = ("n1", "n2", "n3")


class Cluster:
    """The clocks of three voters and two standbys, and what their log holds. n1 leads at first."""

    def __init__(self, **wrong_ms):
        names = (*VOTERS, "s1", "s2")
        self.true_ms = self.term = self.log_ms = 0
        self.wrong_ms = dict.fromkeys(names, 0) | wrong_ms
        self.boot_ms = {name: 1000 * number for number, name in enumerate(names)}
        self.offsets = NO_OFFSETS
        self.restart(*names)
        assert self.elect("n1")
        self.write()

    def mono_ms(self, name):
        return self.true_ms + self.boot_ms[name]

    def restart(self, *names):
        """All processes end, and these start."""
        self.clocks = {}
        self.start(*names)

    def start(self, *names):
        for name in names:
            self.clocks[name] = LogClock(name)
            self.clocks[name].follow(lambda: VOTERS)
        self.exchange()

    def exchange(self, delay_ms=0):
        for name, clock in self.clocks.items():
            clock.observe_own(NOW + self.true_ms + self.wrong_ms[name], self.mono_ms(name))
        reports = {name: clock.report(self.mono_ms(name)) for name, clock in self.clocks.items()}
        self.true_ms += delay_ms
        for name, clock in self.clocks.items():
            for sender in reports.keys() - {name}:
                clock.observe(sender, 0, self.mono_ms(name), reports[sender])

    def step(self, step_ms, *names):
        for name in names or self.wrong_ms:
            self.wrong_ms[name] += step_ms
        self.exchange()

    def elect(self, name, terms=1, *, log_is_applied=True):
        self.leader, self.term = name, self.term + terms
        return self.clocks[name].start(
            self.term, self.log_ms, self.offsets, self.mono_ms(name), log_is_applied=log_is_applied
        )

    def write(self):
        """Append a batch; the log's clock since the beginning."""
        clock = self.clocks[self.leader]
        self.log_ms = clock.stamp(self.log_ms, self.mono_ms(self.leader))
        self.offsets = clock.new_offsets(self.offsets) or self.offsets
        self.exchange()
        return self.log_ms - NOW

    @property
    def error_ms(self):
        """How far the wall clock according to the log is from the true time."""
        return self.write() + self.offsets.cluster_ms - self.true_ms


STEPS = [(sign * HOUR, names) for sign in (1, -1) for names in (("n1",), ("n2",), ("n1", "n2"), ("n2", "n3"), VOTERS)]


def test_an_election_continues_the_clock_whatever_the_wall_clocks_did():
    """The new leader needs neither its log nor a wall clock."""
    for step_ms, names in STEPS:
        cluster = Cluster()
        cluster.true_ms += 700
        cluster.step(step_ms, *names)
        assert cluster.elect("n2", log_is_applied=False)
        assert cluster.write() == 700


def test_a_restarted_node_learns_the_clock_from_a_follower():
    """The leader is gone, and the clocks have stepped since its last batch."""
    cluster = Cluster()
    del cluster.clocks["n1"]
    cluster.step(HOUR)
    cluster.true_ms += 5000
    cluster.start("n2")
    assert cluster.elect("n2")
    assert cluster.write() == 5000


def test_an_election_after_a_split_vote_ignores_a_forward_step():
    """The known clock is two terms old, and it is earlier than the wall clocks."""
    cluster = Cluster()
    cluster.true_ms += 700
    cluster.step(HOUR)
    assert cluster.elect("n2", terms=2)
    assert cluster.write() == 700


def test_the_clock_of_an_older_term_does_not_make_up_for_uncounted_downtime():
    """A node that was cut off during a restart is ahead of the log when it comes to lead."""
    cluster = Cluster()
    cut_off = cluster.clocks["n3"]
    cluster.true_ms += 60_000
    cluster.wrong_ms["n2"] = -HOUR
    cluster.restart("n1", "n2")
    cluster.elect("n1")
    cluster.true_ms += TIE_WAIT_MS
    assert cluster.elect("n1", terms=0)
    assert cluster.write() == 0
    for name in ("n1", "n2"):
        cut_off.observe(name, NOW + cluster.true_ms + cluster.wrong_ms[name], cluster.mono_ms("n3"))
    cluster.clocks["n3"] = cut_off
    cut_off.follow(lambda: ("n1", "n2"))
    assert cluster.elect("n3")
    assert cluster.write() == 0


def test_downtime_counts_and_a_recorded_step_does_not():
    """Whichever clocks stepped, and whichever majority restarts."""
    for step_ms, names in STEPS:
        for running in (VOTERS, ("n1", "n2"), ("n2", "n3")):
            cluster = Cluster()
            cluster.step(step_ms, *names)
            cluster.write()
            cluster.true_ms += 10_000
            cluster.restart(*running)
            assert cluster.elect("n2")
            assert cluster.write() == 10_000


def test_one_clock_that_steps_during_the_downtime_is_outvoted():
    """The leader waits for the third voter to break the tie."""
    for step_ms in (YEAR, -YEAR):
        cluster = Cluster()
        cluster.true_ms += 10_000
        cluster.wrong_ms["n2"] = step_ms
        cluster.restart("n1", "n2")
        assert not cluster.elect("n2")
        cluster.start("n3")
        assert cluster.elect("n2", terms=0)
        assert cluster.write() == 10_000


def test_downtime_that_was_not_counted_at_once_is_never_counted():
    """Counting it at a later restart would shorten the durations set in between."""
    cluster = Cluster()
    cluster.true_ms += 10_000
    cluster.wrong_ms["n2"] = -HOUR
    cluster.restart("n1", "n2")
    assert not cluster.elect("n1")
    cluster.true_ms += TIE_WAIT_MS
    assert cluster.elect("n1", terms=0)
    assert cluster.write() == 0
    cluster.restart("n1", "n3")
    cluster.elect("n3")
    cluster.true_ms += TIE_WAIT_MS
    assert cluster.elect("n3", terms=0)
    assert cluster.write() == TIE_WAIT_MS
    assert cluster.error_ms == 0


def test_a_leader_without_the_clock_waits_for_a_majority_and_for_its_log():
    """Standbys do not make up the majority."""
    cluster = Cluster()
    cluster.restart("n1", "s1", "s2")
    assert not cluster.elect("n1")
    cluster.start("n2")
    assert not cluster.elect("n1", terms=0, log_is_applied=False)
    assert cluster.elect("n1", terms=0)


def test_absolute_times_follow_a_majority_of_the_voters():
    """One voter and two standbys move nothing, and an undone step leaves an offset of 0."""
    for step_ms, names in [*STEPS, (HOUR, ("n1", "s1", "s2")), (-HOUR, ("n1", "s1", "s2"))]:
        cluster = Cluster()
        cluster.step(step_ms, *names)
        assert cluster.error_ms == (step_ms if len(set(names) & set(VOTERS)) > 1 else 0)
        cluster.step(-step_ms, *names)
        assert (cluster.error_ms, cluster.offsets.cluster_ms) == (0, 0)


def test_a_clock_that_ran_ahead_keeps_running_and_absolute_times_recover():
    """The cluster began a year ahead, and restarts with correct clocks."""
    cluster = Cluster(n1=YEAR, n2=YEAR, n3=YEAR)
    cluster.wrong_ms = dict.fromkeys(cluster.wrong_ms, 0)
    cluster.restart(*VOTERS)
    assert cluster.elect("n2")
    cluster.true_ms += 700
    assert (cluster.write(), cluster.error_ms) == (YEAR + 700, 0)
    assert [clock.drift_ms for clock in cluster.clocks.values()] == [-YEAR] * 3


def test_a_new_cluster_begins_with_the_majority_and_skew_names_the_wrong_clock():
    """The first leader's own clock is a year ahead."""
    cluster = Cluster(n1=YEAR, n3=7)
    assert cluster.write() == 7
    assert [cluster.clocks[name].skew_ms for name in VOTERS] == [YEAR - 7, -7, 0]


def test_delayed_reports_do_not_change_the_offsets():
    """Nor does the next leader lose the delay."""
    cluster = Cluster()
    cluster.exchange(delay_ms=5000)
    assert cluster.clocks["n1"].new_offsets(NO_OFFSETS) is None
    assert cluster.elect("n2")
    assert cluster.write() == 5000


@pytest.mark.long
def test_the_offset_survives_monotonic_clocks_of_another_rate():
    """Slewing makes up for a leader whose monotonic clock is 500 ppm slow."""
    cluster = Cluster()
    for _ in range(1500):
        cluster.true_ms += SLEW_PERIOD_MS
        cluster.boot_ms["n1"] -= 1
        cluster.exchange()
        cluster.clocks["n1"].slew(cluster.offsets, cluster.mono_ms("n1") + cluster.true_ms // SLEW_PERIOD_MS)
        assert abs(cluster.error_ms) < 20
    assert cluster.offsets.cluster_ms == 0


def test_a_leader_pauses_after_its_own_step_and_reports_it():
    """The others may have stepped too, and their reports are on the way."""
    cluster = Cluster()
    clock = cluster.clocks["n1"]
    clock.has_news = False
    cluster.step(-HOUR, "n1")
    assert clock.has_news
    assert [clock.is_paused(ms) for ms in (0, STEP_PAUSE_MS)] == [True, False]


@pytest.mark.parametrize("boot_ms", [-(10**9), 10**9])
def test_a_peer_may_come_back_with_another_monotonic_clock(boot_ms):
    """A reboot is not a step of its wall clock."""
    cluster = Cluster()
    cluster.boot_ms["n2"] = cluster.boot_ms["n3"] = boot_ms
    cluster.start("n2", "n3")
    assert (cluster.error_ms, cluster.offsets) == (0, NO_OFFSETS)


def test_stamps_go_on_from_those_of_an_earlier_leader_that_are_applied_late():
    """The clock neither stands still nor goes back."""
    clock = Cluster().clocks["n1"]
    assert [clock.stamp(NOW + HOUR, ms) for ms in (100, 150, 120, 5000)] == [
        NOW + HOUR + ms for ms in (0, 50, 50, 4900)
    ]
