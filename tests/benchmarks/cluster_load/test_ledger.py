"""Tests for the check for lost writes, with chosen histories and against a model of a server."""

from random import Random

import pytest

from raftkv_bench.cluster_load import ledger as ledger_module
from raftkv_bench.cluster_load.ledger import ABSENT, FOREIGN, Ledger


def written(ledger, replaced, count=1):
    """Write key 0 `count` times in sequence, and return the last version."""
    for _ in range(count):
        write = ledger.begin(0)
        ledger.acknowledge(write, replaced)
        replaced = write.version
    return replaced


def test_a_later_write_does_not_hide_a_loss():
    ledger = Ledger(1)
    saved = written(ledger, ABSENT, 2)
    written(ledger, saved, 5)
    ledger.read_back(0, written(ledger, saved, 3))
    assert (ledger.acknowledged, ledger.checked, ledger.lost) == (10, 10, 5)


def test_a_second_return_to_the_same_version_counts_only_the_new_writes():
    ledger = Ledger(1)
    saved = written(ledger, ABSENT)
    written(ledger, saved, 5)
    written(ledger, saved, 2)
    ledger.read_back(0, saved)
    assert ledger.lost == 7


@pytest.mark.parametrize(("found", "lost"), [(ABSENT, 3), (FOREIGN, 1)])
def test_a_missing_or_foreign_value_is_a_loss(found, lost):
    ledger = Ledger(1)
    written(ledger, ABSENT, 3)
    ledger.read_back(0, found)
    assert ledger.lost == lost


def test_a_vanished_key_is_one_loss_and_is_created_again():
    ledger = Ledger(1)
    written(ledger, ABSENT, 3)
    for write in [ledger.begin(0), ledger.begin(0)]:
        assert not write.creates
        ledger.miss(write)
    ledger.acknowledge(write := ledger.begin(0), ABSENT)
    ledger.read_back(0, write.version)
    assert (write.creates, ledger.lost) == (True, 3)


def test_a_key_that_vanishes_between_overlapping_writes_shows_no_older_version():
    """The reply to the later write comes first. An eviction must explain all that is missing."""
    ledger = Ledger(1)
    first = written(ledger, ABSENT)
    before, after = ledger.begin(0), ledger.begin(0)
    ledger.miss(after)
    ledger.acknowledge(before, first)
    ledger.read_back(0, ABSENT)
    assert ledger.lost == ledger.vanished > 0


def test_evictions_in_any_order_show_no_older_version():
    ledgers = [history(seed, failures=0.1, drops=0, evictions=0.05)[0] for seed in range(40)]
    assert [ledger.lost for ledger in ledgers] == [ledger.vanished for ledger in ledgers]
    assert any(ledger.vanished for ledger in ledgers)


def test_a_write_without_a_reply_may_take_effect_late():
    ledger = Ledger(1)
    first = written(ledger, ABSENT)
    ledger.abandon(late := ledger.begin(0))
    written(ledger, first, 4)
    ledger.read_back(0, late.version)
    assert (ledger.acknowledged, ledger.checked, ledger.lost) == (5, 4, 0)


def test_a_write_without_a_reply_does_not_excuse_a_return_to_its_predecessor():
    """No reply has shown that the first version was replaced, so only the order in time reveals this loss."""
    ledger = Ledger(1)
    first = written(ledger, ABSENT)
    ledger.abandon(unanswered := ledger.begin(0))
    written(ledger, unanswered.version)
    ledger.read_back(0, first)
    assert ledger.lost == 1


def test_unanswered_writes_take_bounded_memory_and_cause_no_false_alarm(monkeypatch):
    monkeypatch.setattr(ledger_module, "MAX_UNSEEN", 10)
    ledger = Ledger(1)
    writes = [ledger.begin(0) for _ in range(100)]
    for write in writes:
        ledger.abandon(write)
    assert len(ledger._unseen) == 10
    ledger.read_back(0, writes[0].version)
    assert (ledger.lost, ledger.undecided) == (0, 1)


def history(seed, *, failures, drops, evictions=0):
    """Run overlapping writes on a model, with replies in any order. Return the ledger and the number of lost writes."""
    random, keys = Random(seed), 1 + seed % 3
    ledger, values, dropped = Ledger(keys), [ABSENT] * keys, 0
    sent, late, replies = [], [], []
    for step in range(10_000):
        action = random.random()
        if action < 0.3 and step < 400:
            sent.append(ledger.begin(random.randrange(keys)))
        elif action < 0.6 and sent:
            write = sent.pop(random.randrange(len(sent)))
            if random.random() < failures:
                (ledger.abandon if (is_late := random.random() < 0.7) else ledger.refuse)(write)
                late += [write] * is_late
                continue
            if evictions and random.random() < evictions:
                values[write.key] = ABSENT
            replies.append((write, values[write.key]))
            if values[write.key] == ABSENT and not write.creates:
                continue
            if values[write.key] != ABSENT and random.random() < drops:
                dropped += 1
            else:
                values[write.key] = write.version
        elif action < 0.9 and replies:
            write, replaced = replies.pop(random.randrange(len(replies)))
            if random.random() < failures:
                ledger.abandon(write)
            elif replaced == ABSENT and not write.creates:
                ledger.miss(write)
            else:
                ledger.acknowledge(write, replaced)
        elif action > 0.97 and late:
            write = late.pop(random.randrange(len(late)))
            values[write.key] = write.version
        elif step >= 400 and not sent and not replies:
            break
    for key, version in enumerate(values):
        ledger.read_back(key, version)
    return ledger, dropped


def test_a_correct_server_causes_no_alarm_in_any_order():
    for seed in range(60):
        ledger, _ = history(seed, failures=0.2, drops=0)
        assert (ledger.lost, ledger.undecided) == (0, 0), seed


def test_without_failures_every_write_is_checked_and_nothing_is_kept():
    for seed in range(20):
        ledger, _ = history(seed, failures=0, drops=0)
        assert ledger.checked == ledger.acknowledged > 0
        assert not ledger._unseen
        assert not ledger._in_flight


def test_a_single_dropped_write_is_found_among_overlapping_ones():
    outcomes = [history(seed, failures=0, drops=0.006) for seed in range(60)]
    assert [ledger.lost > 0 for ledger, _ in outcomes] == [dropped > 0 for _, dropped in outcomes]
    assert {0, 1} <= {dropped for _, dropped in outcomes}
