"""What a start does, for every content of the directory and every valid combination of settings."""

import pytest

from raftkv.server.startup import decision
from raftkv.server.startup.decision import Action, Contents

RESUME, RESTORE, REPLACE, REFUSE = Action.RESUME, Action.RESTORE, Action.REPLACE, Action.REFUSE
COLUMNS = [
    {"restore_if_empty": False, "take_over": False, "is_joining": False},
    {"restore_if_empty": False, "take_over": False, "is_joining": True},
    {"restore_if_empty": True, "take_over": False, "is_joining": False},
    {"restore_if_empty": True, "take_over": False, "is_joining": True},
    {"restore_if_empty": True, "take_over": True, "is_joining": False},
    {"restore_if_empty": True, "take_over": True, "is_joining": True},
]
TABLE = {
    Contents.NOTHING: [RESUME, RESUME, RESTORE, RESUME, REPLACE, REPLACE],
    Contents.DATA: [RESUME, RESUME, RESUME, RESUME, REPLACE, REPLACE],
    Contents.TAKE_OVER_DATA: [REFUSE, REFUSE, REPLACE, REPLACE, REPLACE, REPLACE],
    Contents.UNFINISHED_AUTOMATIC_RESTORE: [REFUSE, REFUSE, RESTORE, RESUME, REPLACE, REPLACE],
    Contents.UNFINISHED_MANUAL_RESTORE: [RESUME, RESUME, REFUSE, RESUME, REFUSE, REFUSE],
}


@pytest.mark.parametrize("contents", Contents)
def test_a_start_follows_the_table(contents):
    assert [decision.decide(contents, **column) for column in COLUMNS] == TABLE[contents]


@pytest.mark.parametrize("contents", Contents)
def test_a_shared_node_that_moves_may_resume_only_data_that_was_written_with_take_over(contents):
    expected = Action.RESUME_IF_CLAIMED if contents is Contents.TAKE_OVER_DATA else TABLE[contents][4]
    assert decision.decide(contents, **COLUMNS[4], keeps_claim=True) is expected
