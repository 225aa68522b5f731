"""Mutants of the rules by which untyped arguments and results keep their types beside older programs."""

from raftkv.objects.machine.definition import Method
from raftkv.tasks import tagged_values
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects.machine.test_unsafe_calls import (
    test_an_untyped_result_keeps_its_scalars_and_is_recorded_as_older_programs_record_it as is_recorded_plain,
)
from tests.tasks import test_untyped_arguments


@plant("version-gate", by=Checks((test_untyped_arguments.test_a_cluster_that_is_held_at_version_9_stores_no_tags,)))
def tags_are_stored_at_version_9(patch):
    """After a rollback, no program can read such a task."""
    patch.setattr(tagged_values, "_SINCE_VERSION", 9)


@plant("class-change", by=Checks((is_recorded_plain,)))
def a_result_is_digested_with_its_types(patch):
    """Programs of release 2.0.0 compute another digest, and stop."""
    run = Method.run

    def run_with_types(method, machine, arguments):
        result, plain = run(method, machine, arguments)
        return result, method.copy_for_caller(result, plain)

    patch.setattr(Method, "run", run_with_types)
