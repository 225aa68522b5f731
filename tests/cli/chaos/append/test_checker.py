"""The checker of strict serializability, against examples, brute force and Elle's verdicts."""

import csv
from collections import Counter
from random import Random

import pytest

from raftkv_cli.chaos.append.checker import EXAMPLES_PER_NAME, Verdict, check
from raftkv_cli.chaos.append.cycles import MAX_STEPS_SHOWN
from raftkv_cli.chaos.append.dependencies import Dependencies
from raftkv_cli.chaos.append.history import parse_transactions
from raftkv_cli.chaos.append.lists import by_list
from tests import vectors
from tests.cli.chaos.append.histories import concurrent, has_serial_order, random_history, sequential
from tests.scale import scaled

VECTORS = vectors.VECTORS / "append"

ANOMALIES = {
    "two orders": (
        "incompatible-order",
        concurrent("ok [:append :x 1]", "ok [:append :x 2]", "ok [:r :x [1 2]]", "ok [:r :x [2]]"),
    ),
    "applied twice": ("duplicate-elements", sequential("ok [:append :x 1]", "ok [:r :x [1 1]]")),
    "never appended": ("unknown-element", sequential("ok [:append :y 1]", "ok [:r :x [1]]")),
    "aborted read": ("G1a", sequential("fail [:append :x 1]", "ok [:r :x [1]]")),
    "intermediate read": ("G1b", concurrent("ok [:append :x 1] [:append :x 2]", "ok [:r :x [1]]")),
    "first append lost": ("reordered-appends", sequential("ok [:append :x 1] [:append :x 2]", "ok [:r :x [2]]")),
    "own append missed": ("internal", sequential("ok [:append :x 1]", "ok [:append :x 2] [:r :x [1]]")),
    "non-repeatable read": ("internal", concurrent("ok [:append :x 1]", "ok [:r :x []] [:r :x [1]]")),
    "own append read early": ("future-read", sequential("ok [:r :x [1]] [:append :x 1]")),
    "write cycle": (
        "G0",
        concurrent(
            "ok [:append :x 1] [:append :y 1]", "ok [:append :x 2] [:append :y 2]", "ok [:r :x [1 2]] [:r :y [2 1]]"
        ),
    ),
    "circular information flow": ("G1c", concurrent("ok [:append :x 1] [:r :y [1]]", "ok [:append :y 1] [:r :x [1]]")),
    "read skew": (
        "G-single",
        concurrent("ok [:append :x 1] [:append :y 1]", "ok [:r :x []] [:r :y [1]]", "ok [:r :x [1]]"),
    ),
    "write skew": ("G2-item", concurrent("ok [:r :x []] [:append :y 1]", "ok [:r :y []] [:append :x 1]")),
    "lost update": ("G2-item", concurrent("ok [:r :x []] [:append :x 1]", "ok [:r :x []] [:append :x 2]")),
    "long fork": (
        "G-nonadjacent",
        concurrent("ok [:append :x 1]", "ok [:append :y 1]", "ok [:r :x [1]] [:r :y []]", "ok [:r :x []] [:r :y [1]]"),
    ),
    "stale read": ("G-single-realtime", sequential("ok [:append :x 1]", "ok [:r :y []]", "ok [:r :x nil]")),
    "appends against real time": (
        "G0-realtime",
        sequential("ok [:append :x 1]", "ok [:append :x 2]", "ok [:r :x [2 1]]"),
    ),
    "lost append": ("G-single-realtime", sequential("ok [:append :x 1]", "ok [:append :x 2]", "ok [:r :x [2]]")),
    "read before the append began": ("G1c-realtime", sequential("ok [:r :x [1]]", "info [:append :x 1]")),
    "unknown append, read and then missed": (
        "G-single-realtime",
        sequential("info [:append :x 1]", "ok [:r :x [1]]", "ok [:r :x []]"),
    ),
}
CORRECT = {
    "unknown and never applied": sequential("info [:append :x 1]", "ok [:r :x []]"),
    "unknown and applied late": sequential("info [:append :x 1]", "ok [:r :x []]", "ok [:r :x [1]]"),
    "reads of a transaction that did not commit": sequential("fail [:r :x [7]]", "info [:r :x [8]]"),
    "overlapping read misses an append": concurrent("ok [:append :x 1]", "ok [:r :x []]"),
    "read, then an append that nobody reads": concurrent("ok [:r :x []] [:append :x 1]", "ok [:append :x 2]"),
    "own appends between reads": sequential("ok [:r :x []] [:append :x 1] [:r :x [1]] [:append :x 2]"),
}


def verdict_on(text: str) -> Verdict:
    return check(parse_transactions(text))


@pytest.mark.parametrize("case", ANOMALIES)
def test_an_anomaly_gets_its_name(case: str) -> None:
    name, history = ANOMALIES[case]
    verdict = verdict_on(history)
    assert not verdict.ok
    assert [anomaly.name for anomaly in verdict.anomalies] == [name]


@pytest.mark.parametrize("case", CORRECT)
def test_a_correct_history_passes(case: str) -> None:
    verdict = verdict_on(CORRECT[case])
    assert verdict.ok
    assert verdict.anomalies == []


@pytest.mark.long
def test_the_verdict_is_that_of_brute_force() -> None:
    """Every step of a cycle also has a true reason: one that falls back on real time must really be in that order."""
    verdicts = Counter()
    for seed in range(scaled(25_000)):
        transactions = random_history(Random(seed))
        verdict = check(transactions)
        assert verdict.ok == has_serial_order(transactions), f"seed {seed}"
        verdicts[verdict.ok] += 1
        by_line = {f"(line {each.line},": each for each in transactions}
        for anomaly in verdict.anomalies:
            cycle = [by_line[" ".join(line.split()[1:3])] for line in anomaly.transactions]
            for before, after, step in zip(cycle, cycle[1:] + cycle[:1], anomaly.explanation, strict=False):
                assert "acknowledged" not in step or before.end < after.begin, f"seed {seed}"
    assert min(verdicts[True], verdicts[False]) > verdicts.total() / 10


def _labels() -> list:
    if not (VECTORS / "labels.csv").is_file():
        return []
    with (VECTORS / "labels.csv").open() as lines:
        return [(row["file"], row["strict_serializable"] == "true") for row in csv.DictReader(lines)]


@pytest.mark.long
@pytest.mark.skipif(not _labels(), reason=f"the list-append histories are not at {VECTORS}; set RAFTKV_VECTORS")
def test_labelled_histories_get_the_verdict_of_elle() -> None:
    assert [name for name, ok in _labels() if verdict_on((VECTORS / name).read_text()).ok != ok] == []


def test_a_finding_shows_the_shortest_cycle_with_lines_nodes_and_times() -> None:
    history = sequential(*(f"ok [:append :x {element}]" for element in range(1, 30))) + (
        '{:type :invoke, :process 7, :value [[:r :x nil]], :node "n3", :time 1500000000}\n'
        "{:type :ok, :process 7, :value [[:r :x [1 2]]], :time 1750000000}\n"
    )
    [anomaly] = verdict_on(history).anomalies
    _, reader = anomaly.transactions
    assert all(fact in reader for fact in ("line 60", "process 7", "n3", "1.500000", "1.750000", "[1 2]"))


def test_a_long_cycle_is_abbreviated() -> None:
    length = 1200  # deeper than Python's recursion limit
    history = concurrent(*(f"ok [:append {key} 1] [:r {(key + 1) % length} [1]]" for key in range(length)))
    [anomaly] = verdict_on(history).anomalies
    assert (anomaly.name, len(anomaly.transactions), len(anomaly.explanation)) == (
        "G1c",
        MAX_STEPS_SHOWN,
        MAX_STEPS_SHOWN + 1,
    )


def test_anomalies_beyond_the_examples_are_counted() -> None:
    verdict = verdict_on("".join(sequential(f"ok [:append {key} 1]", f"ok [:r {key} []]") for key in range(50)))
    assert (len(verdict.anomalies), verdict.more_anomalies) == (EXAMPLES_PER_NAME, 50 - EXAMPLES_PER_NAME)


def test_the_graph_is_linear_when_many_reads_precede_many_appends() -> None:
    history = concurrent(*["ok [:r :x []]"] * 200) + concurrent(*(f"ok [:append :x {each}]" for each in range(200)))
    transactions = parse_transactions(history)
    assert sum(map(len, Dependencies(transactions, by_list(transactions)).successors)) <= 2 * len(transactions)
