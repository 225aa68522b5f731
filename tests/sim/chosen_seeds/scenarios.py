"""Scenarios for the hazards that fewer than one in a hundred drawn swarms reach. Each is named after its hazard."""

from random import Random

from msgspec.structs import replace

from raftkv.sim.coverage.crash_points import POINTS
from raftkv.sim.swarm import Rates, aim, with_old_log
from tests.sim.scenarios import SWARM, TUNING, swarm_with

_LONG_TAILS = replace(TUNING, config=replace(TUNING.config, window_entries=8_192))
_IMPATIENT = replace(SWARM.load, clients=10, pipeline=1, leave=0.5, think_us=(1_000, 15_000))

SCENARIOS = {
    # A leader that is cut off collects entries, while its successor compacts the first few of its own.
    "snapshot-conflict": replace(
        swarm_with(Rates(partition=300, compact=20), tuning=_LONG_TAILS, fault_phase_ms=2_500), load=_IMPATIENT
    ),
    "task-shared": with_old_log(replace(swarm_with(Rates(), fault_phase_ms=1_500), coordination=True), 8),
    "uncertain-tail": aim(SWARM, POINTS["write of segment group"], Random(1)),
}
