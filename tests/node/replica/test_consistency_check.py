"""Which replicas are found to have diverged when digests differ."""

from raftkv.node.replica.consistency_check import ConsistencyChecker

VOTERS = ("n1", "n2", "n3")


def _inputs(node: str, *digests: str) -> tuple[tuple[int, bytes], ...]:
    return tuple((index, digest.encode()) for index, digest in enumerate(digests, start=1))


def test_replicas_that_agree_are_left_alone() -> None:
    """Reports of different lengths agree where they meet."""
    watch = ConsistencyChecker("n1")
    watch.heard("n2", _inputs("n2", "a", "b"), False)
    watch.heard("n3", _inputs("n3", "a"), False)
    assert watch.compare(_inputs("n1", "a", "b", "c"), VOTERS) is None


def test_the_minority_is_wrong_and_the_first_index_is_named() -> None:
    """Two of three agree: the third is wrong from the first index at which it differs."""
    watch = ConsistencyChecker("n1")
    watch.heard("n2", _inputs("n2", "a", "b", "c"), False)
    watch.heard("n3", _inputs("n3", "a", "x", "y"), False)
    verdict = watch.compare(_inputs("n1", "a", "b", "c"), VOTERS)
    assert verdict is not None
    assert (verdict.index, verdict.wrong) == (2, ("n3",))


def test_a_leader_can_find_itself_in_the_minority() -> None:
    watch = ConsistencyChecker("n1")
    for node in ("n2", "n3"):
        watch.heard(node, _inputs(node, "a", "b"), False)
    verdict = watch.compare(_inputs("n1", "a", "x"), VOTERS)
    assert verdict is not None
    assert verdict.wrong == ("n1",)


def test_without_a_majority_nobody_is_wrong() -> None:
    """One against one, the third silent: an alarm, and no rebuilding from a replica that may be the bad one."""
    watch = ConsistencyChecker("n1")
    watch.heard("n2", _inputs("n2", "x"), False)
    verdict = watch.compare(_inputs("n1", "a"), VOTERS)
    assert verdict is not None
    assert verdict.wrong == ()


def test_a_quarantined_or_disconnected_node_is_not_compared() -> None:
    watch = ConsistencyChecker("n1")
    watch.heard("n2", _inputs("n2", "x"), False)
    watch.heard("n2", (), True)
    watch.heard("n3", _inputs("n3", "y"), False)
    watch.forget("n3")
    assert watch.compare(_inputs("n1", "a"), VOTERS) is None
