"""Mutants of the plan of `raftkv shard resume`."""

from msgspec.structs import replace

from raftkv.node.shards import resume
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.shards import test_resume_plan


@plant("one-slot-owner", by=Checks((test_resume_plan.test_every_known_group_is_needed,)))
def resume_forgets_the_child_of_an_undecided_split(patch):
    """A parent that was backed up at CUT resumes alone, although its child may have opened."""
    known_to = resume.groups_known_to
    patch.setattr(resume, "groups_known_to", lambda state: known_to(replace(state, attempt=None)))


@plant("one-slot-owner", by=Checks((test_resume_plan.test_a_waiting_child_opens_only_after_release,)))
def resume_opens_every_waiting_child(patch):
    """A child opens with old data, although its parent may have aborted the split and taken more writes."""
    patch.setattr(resume, "_splits", lambda states: {one.attempt.split for one in states.values() if one.attempt})
