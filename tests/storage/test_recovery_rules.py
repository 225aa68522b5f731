"""The decision tables of WAL recovery, over every combination of facts.

Each table is restated here row by row from the rules in the module's docstring. A row is a pattern in which `*` matches
anything, and the first match applies. The rules themselves are also checked on every combination.
"""

import itertools
from collections.abc import Sequence

import pytest

from raftkv.storage.repair_rules import (
    Beyond,
    CopiesAction,
    CorruptionAction,
    CorruptionFacts,
    DirectoryAction,
    FileStatus,
    HeaderStatus,
    Next,
    SegmentAction,
    SlotsAction,
    TailAction,
    TailFacts,
    UnlistedAction,
    UnlistedFacts,
    decide_copies,
    decide_corruption,
    decide_directory,
    decide_segment,
    decide_slots,
    decide_tail,
    decide_unlisted,
)

BOOLS = (False, True)


def _look_up(table: str, facts: Sequence[object]) -> str:
    """The outcome of the first row that fits."""
    words = [fact.name if hasattr(fact, "name") else "yes" if fact else "no" for fact in facts]
    for line in table.strip().splitlines():
        *patterns, outcome = line.replace("->", " ").split()
        assert len(patterns) == len(words), line
        if all(
            pattern in ("*", word) or word in pattern.split("|") for pattern, word in zip(patterns, words, strict=True)
        ):
            return outcome
    raise AssertionError(f"no row for {words}")


TAIL = """
    FOREIGN    *      *    *    *     -> CORRUPT
    *          *      *    *    yes   -> CORRUPT
    *          BATCH  *    *    *     -> CORRUPT
    BATCH      BYTES  *    *    *     -> CORRUPT
    BATCH      ZERO   yes  *    *     -> DROP
    BATCH      ZERO   no   *    *     -> UNCERTAIN
    INVALID    ZERO   *    *    *     -> DROP
    INVALID    BYTES  *    *    *     -> UNCERTAIN
    ZERO       BYTES  yes  *    *     -> DROP
    ZERO       BYTES  no   *    *     -> UNCERTAIN
    ZERO       ZERO   *    yes  *     -> APPEND
    ZERO       ZERO   *    no   *     -> REWRITE
"""
TAIL_FACTS = [TailFacts(*facts) for facts in itertools.product(Next, Beyond, BOOLS, BOOLS, BOOLS)]


@pytest.mark.parametrize("facts", TAIL_FACTS)
def test_the_end_of_the_log_is_judged_as_the_table_says(facts: TailFacts) -> None:
    """Every combination of facts about the end of the open segment has the outcome of its row."""
    assert decide_tail(facts).name == _look_up(
        TAIL, (facts.next, facts.beyond, facts.unwritten_sector, facts.sealed, facts.compacted_past_end)
    )


@pytest.mark.parametrize("facts", TAIL_FACTS)
def test_nothing_is_cut_off_that_has_something_after_it(facts: TailFacts) -> None:
    """Rule 1: once something is known to follow, or the manifest vouches, what is bad is corruption."""
    if (
        facts.beyond is Beyond.BATCH
        or facts.compacted_past_end
        or (facts.next is Next.BATCH and facts.beyond is Beyond.BYTES)
    ):
        assert decide_tail(facts) is TailAction.CORRUPT


@pytest.mark.parametrize("facts", TAIL_FACTS)
def test_without_proof_a_bad_last_batch_makes_the_tail_uncertain(facts: TailFacts) -> None:
    """Rule 2: a legible group with a bad body is dropped without suspicion only if a piece of it was never written."""
    if facts.next is Next.BATCH and not facts.unwritten_sector:
        assert decide_tail(facts) in (TailAction.UNCERTAIN, TailAction.CORRUPT)


@pytest.mark.parametrize("facts", TAIL_FACTS)
def test_an_unsealed_tail_is_never_appended_to(facts: TailFacts) -> None:
    """Rule 4."""
    if not facts.sealed:
        assert decide_tail(facts) is not TailAction.APPEND


CORRUPTION = """
    no   *    *    *    -> CORRUPT
    *    no   *    *    -> CORRUPT
    *    *    yes  *    -> CORRUPT
    yes  yes  no   yes  -> REPAIR
    yes  yes  no   no   -> SKIP
"""
CORRUPTION_FACTS = [CorruptionFacts(*facts) for facts in itertools.product(BOOLS, BOOLS, BOOLS, BOOLS)]


@pytest.mark.parametrize("facts", CORRUPTION_FACTS)
def test_a_corrupt_batch_is_judged_as_the_table_says(facts: CorruptionFacts) -> None:
    """Every combination of facts about a bad group that was durable has the outcome of its row."""
    assert decide_corruption(facts).name == _look_up(
        CORRUPTION, (facts.checksum_known, facts.identified, facts.reset, facts.live)
    )


@pytest.mark.parametrize("facts", CORRUPTION_FACTS)
def test_live_corruption_is_never_skipped(facts: CorruptionFacts) -> None:
    """Rules 1 and 6: the node goes on only behind what does not count; and whether it can be passed while reading is
    known before it is known whether it counts."""
    if facts.live:
        assert decide_corruption(facts) is not CorruptionAction.SKIP
    other = CorruptionFacts(facts.checksum_known, facts.identified, facts.reset, not facts.live)
    assert (decide_corruption(facts) is CorruptionAction.CORRUPT) == (
        decide_corruption(other) is CorruptionAction.CORRUPT
    )


DIRECTORY = """
    no   *        *        yes  -> IDENTITY_LOST
    no   MISSING  *        no   -> CREATE
    yes  MISSING  *        *    -> MANIFEST_LOST
    *    BAD      *        *    -> MANIFEST_BAD
    *    GOOD     MISSING  *    -> HARD_STATE_LOST
    *    GOOD     BAD      *    -> HARD_STATE_BAD
    yes  GOOD     GOOD     *    -> OPEN
    no   GOOD     GOOD     no   -> OPEN_NEW
"""


@pytest.mark.parametrize(
    ("identity", "manifest", "hard_state", "used"), list(itertools.product(BOOLS, FileStatus, FileStatus, BOOLS))
)
def test_a_data_directory_is_judged_as_the_table_says(
    identity: bool, manifest: FileStatus, hard_state: FileStatus, used: bool
) -> None:
    """Every combination of what is found in a data directory has the outcome of its row."""
    found = decide_directory(identity=identity, manifest=manifest, hard_state=hard_state, used=used)
    assert found.name == _look_up(DIRECTORY, (identity, manifest, hard_state, used))
    if identity or used:
        assert found is not DirectoryAction.CREATE, "rule 5: nothing is created in a directory that was a node's"


COPIES = """
    MISSING  MISSING  *    -> NONE
    GOOD     GOOD     no   -> USE
    GOOD     GOOD     yes  -> CORRUPT
    GOOD     *        *    -> REPAIR
    *        GOOD     *    -> REPAIR
    *        *        *    -> CORRUPT
"""


@pytest.mark.parametrize(("first", "second", "differ"), list(itertools.product(FileStatus, FileStatus, BOOLS)))
def test_two_copies_are_judged_as_the_table_says(first: FileStatus, second: FileStatus, differ: bool) -> None:
    """One sound copy is enough; two that differ, or none where there should be one, are not."""
    found = decide_copies(first, second, differ=differ)
    assert found.name == _look_up(COPIES, (first, second, differ))
    if FileStatus.GOOD not in (first, second):
        assert found in (CopiesAction.NONE, CopiesAction.CORRUPT)


SLOTS = """
    no   no   *    -> CORRUPT
    yes  yes  yes  -> CORRUPT
    *    *    *    -> REWRITE
"""


@pytest.mark.parametrize(("first", "second", "contradict"), list(itertools.product(BOOLS, BOOLS, BOOLS)))
def test_two_slots_are_judged_as_the_table_says(first: bool, second: bool, contradict: bool) -> None:
    """One sound slot is enough; none is never taken for term zero."""
    contradict = contradict and first and second
    found = decide_slots(first, second, contradict=contradict)
    assert found.name == _look_up(SLOTS, (first, second, contradict))
    assert (found is SlotsAction.CORRUPT) == (contradict or not (first or second))


SEGMENT = """
    no   *    *              -> MISSING
    yes  *    OTHER_VERSION  -> OTHER_VERSION
    yes  *    MISMATCH       -> MISMATCH
    yes  no   *              -> SHORT
    yes  yes  INVALID        -> INVALID
    yes  yes  VALID          -> READ
"""


@pytest.mark.parametrize(("exists", "long_enough", "header"), list(itertools.product(BOOLS, BOOLS, HeaderStatus)))
def test_a_listed_segment_is_judged_as_the_table_says(exists: bool, long_enough: bool, header: HeaderStatus) -> None:
    """A listed segment is read only if it is there, whole, and the one that was listed."""
    found = decide_segment(exists=exists, long_enough=long_enough, header=header)
    assert found.name == _look_up(SEGMENT, (exists, long_enough, header))
    assert (found is SegmentAction.READ) == (exists and long_enough and header is HeaderStatus.VALID)


UNLISTED = """
    yes  *    *    *    -> REMOVE
    *    yes  *    *    -> REMOVE
    no   no   yes  no   -> REMOVE
    *    *    *    *    -> CORRUPT
"""


@pytest.mark.parametrize("facts", [UnlistedFacts(*facts) for facts in itertools.product(BOOLS, BOOLS, BOOLS, BOOLS)])
def test_an_unlisted_segment_is_judged_as_the_table_says(facts: UnlistedFacts) -> None:
    """A file that holds groups of its own is never removed for not being listed."""
    found = decide_unlisted(facts)
    assert found.name == _look_up(UNLISTED, (facts.older, facts.blank, facts.copy, facts.beyond))
    if not facts.older and not facts.blank and facts.beyond:
        assert found is UnlistedAction.CORRUPT
