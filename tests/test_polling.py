"""The loop that the command line and the benchmarks use to wait for other processes."""

from raftkv.support.polling import poll


def test_polling_ends_with_the_first_truthy_result():
    """Empty results count as not yet."""
    results = iter([None, 0, [], "up", "later"])
    assert poll(lambda: next(results), 60, 0) == "up"


def test_a_deadline_that_has_passed_still_allows_one_probe():
    """A condition that already holds is never reported as a timeout."""
    assert (poll(lambda: "up", -1, 0), poll(lambda: False, -1, 0)) == ("up", None)
