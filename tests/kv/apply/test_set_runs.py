"""The fast path for runs of SETs must be indistinguishable from the general path, which other replicas may take."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.kv.apply import set_runs
from raftkv.kv.apply.deferral import DEFERRED
from raftkv.kv.limits.cost_limits import LONG_BYTES
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.state_machine import KvMachine
from tests.kv.driver import Driver, group

LONG = "x" * (2 * LONG_BYTES)
KEYS = ["missing", "short", "expiring", "expired", "hash", "long", "k" * 600]
BEFORE = ["set short v", "set expiring v px 7", "set expired v px 1", f"set long {LONG}"]
PLAIN = ["set {} v", "set {} w", "set {} " + LONG]
EXPIRING = ["set {} v px 5", "psetex {} 9 w", "set {} v px 5 nx", "set {} v px 5 get", "set {} v keepttl"]


def outcome(version, before, groups, *, notifications, entry_load=1_000):
    """Apply `before` and then an entry of `groups`. Return that entry's replies and load, and the final digest."""
    driver = Driver(version=version)
    driver.machine = KvMachine(driver.store, entry_load=entry_load)
    driver.machine.local.notification_flags = "AE" if notifications else ""
    driver.write(*before)
    driver.now_ms += 2
    entries = []
    with pytest.MonkeyPatch.context() as patch:
        apply_run = set_runs.apply_run
        patch.setattr(set_runs, "MIN_READING_RUN", 1)
        patch.setattr(set_runs, "apply_run", lambda *args: entries.append(args[-1]) or apply_run(*args))
        patch.setattr(KvMachine, "_delete_due", lambda machine, changes: None)  # expired rows stay, as in a backlog
        replies = [each.replies for each in driver.groups(*groups)]
    driver.pass_ms(10)
    return replies, entries[-1].load, driver.machine.digest


def check_both_paths_agree(version, before, *runs):
    """Check an entry that holds one session batch for each of `runs`."""
    groups = [group(b"%16d" % number, 1, run) for number, run in enumerate(runs)]
    assert outcome(version, before, groups, notifications=False) == outcome(version, before, groups, notifications=True)


def runs_of(forms):
    """Return a strategy for runs of the requests in `forms`."""
    return st.lists(st.builds(str.format, st.sampled_from(forms), st.sampled_from(KEYS)), min_size=1, max_size=4)


@pytest.mark.long
@given(
    st.sampled_from([1, 2, 4]),
    st.sampled_from([[], ["hset hash f v"]]),
    st.lists(runs_of(PLAIN) | runs_of(EXPIRING) | runs_of(["sadd {} v", "flushall"]), min_size=1, max_size=3),
)
def test_both_paths_give_the_same_replies_load_and_digest(version, collections, runs):
    """A node with notifications takes the general path, and must not diverge from the others."""
    check_both_paths_agree(version, BEFORE + collections, *runs)


@pytest.mark.long
def test_both_paths_agree_on_every_kind_of_value():
    """Each form of SET meets each kind of stored value, and then its own."""
    for form in (PLAIN[0], PLAIN[2], *EXPIRING[:2]):
        for key in KEYS:
            check_both_paths_agree(2, [*BEFORE, "hset hash f v"], [form.format(key)] * 2)


def test_both_paths_defer_the_same_commands():
    """The rows of plain SETs count towards the same session's share of a full entry on every node."""
    one, other = b"%16d" % 1, b"%16d" % 2
    sets = [f"set k{number} v" for number in range(40)]
    groups = [group(one, 1, ["incr a"]), group(other, 1, sets), group(one, 2, ["incr a"])]
    fast, general = (outcome(2, BEFORE, groups, notifications=on, entry_load=64) for on in (False, True))
    assert fast == general
    assert fast[0][-1] == [DEFERRED]


@pytest.mark.parametrize("request_", ["set k v", "set k v ex 5", "setex k 5 v"])
def test_collections_do_not_close_the_fast_path(request_, monkeypatch):
    """SETs of other keys still need no savepoints of their own."""
    driver = Driver()
    driver.write("hset hash f v")
    marks = []
    monkeypatch.setattr(Changes, "mark", lambda changes: marks.append(changes))
    driver.write(*[request_] * 10)
    assert len(marks) == 1


@pytest.mark.parametrize("form", ["set k{} v", "set k{} v ex 5"])
def test_a_run_reads_at_most_one_long_value_twice(form, monkeypatch):
    """The fast path stops at the first long value that it meets."""
    driver = Driver(version=5)  # a long string is one row
    driver.write("hset hash f v", *[f"set k{number} {LONG}" for number in range(10)])
    rows, get = [], driver.store.get
    monkeypatch.setattr(driver.store, "get", lambda name: rows.append(get(name)) or rows[-1])
    driver.write(*map(form.format, range(10)))
    assert sum(len(row or b"") > LONG_BYTES for row in rows) == 11
