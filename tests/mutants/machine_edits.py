"""Mutants of the checks that let an edited machine open."""

from raftkv.objects.machine.definition import Method
from raftkv.objects.machine.state import MachineState
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.objects.machine import test_harmless_edits

_REPLAY = Checks((test_harmless_edits.test_without_a_comparison_of_the_state_arguments_and_results_decide,))


@plant("class-change", by=_REPLAY)
def an_edited_parameter_drops_a_field(patch):
    """A recorded call is replayed without a field that the new annotation lacks."""
    patch.setattr(Method, "check_whole", lambda method, stored: None)


@plant("class-change", by=_REPLAY)
def another_result_is_always_accepted(patch):
    """A machine opens although no equal state follows a call with another result."""
    patch.setattr(MachineState, "_check_results", lambda state: None)
