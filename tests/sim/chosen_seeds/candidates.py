"""The seeds to choose from, and what their runs reach."""

import sys
import time
from collections import Counter
from itertools import chain, count

from msgspec.structs import astuple

from raftkv.sim.trace import Violation
from tests.sim.chosen_seeds.choice import Candidate
from tests.sim.chosen_seeds.coverage import SURVEYED, Seed, features_of, hazards_of
from tests.sim.chosen_seeds.scenarios import SCENARIOS


def run_candidate(seed):
    """Run a seed, and return its `Candidate`, or a text if it breaks a rule.

    Its extras are the lines of the product that it has executed, and its faults and failure points.
    """
    lines = set()

    def record(code, line):
        if "/raftkv/" in code.co_filename and "/sim/" not in code.co_filename and code.co_name != "<module>":
            lines.add((code.co_filename, line))
        return sys.monitoring.DISABLE

    monitoring, tool = sys.monitoring, sys.monitoring.COVERAGE_ID
    monitoring.use_tool_id(tool, "chosen seeds")
    monitoring.register_callback(tool, monitoring.events.LINE, record)
    monitoring.set_events(tool, monitoring.events.LINE)
    monitoring.restart_events()
    begin = time.process_time()
    try:
        outcome = seed.run()
    except Violation as violation:
        return f"seed {seed} broke {violation}"
    finally:
        monitoring.free_tool_id(tool)
    cpu_s = time.process_time() - begin
    extras = frozenset([*lines, *outcome.faults, *outcome.points])
    return Candidate(seed, cpu_s, features_of(seed) | hazards_of(outcome), extras)


def other_seeds(taken):
    """Yield other seeds. Most rare hazards need many faults, but a seed with rare features has few."""
    seen, varied = set(taken), _most_varied(taken)
    faulty = iter(sorted(SURVEYED, key=_faults_of, reverse=True))
    aimed = (Seed(number, name) for number in count(1) for name in SCENARIOS)
    for seed in chain.from_iterable(zip(varied, faulty, faulty, aimed, strict=False)):
        if seed not in seen:
            seen.add(seed)
            yield seed


def _faults_of(seed):
    """Return how many faults the seed plans, or 0 if it has too few nodes to survive one."""
    swarm = seed.swarm
    return (swarm.nodes >= 3) * sum(swarm.fault_phase_ms / mean_ms for mean_ms in astuple(swarm.rates) if mean_ms)


def _most_varied(taken):
    """Yield seeds of which each has the most of the features that those before it have least often."""
    left = [seed for seed in SURVEYED if seed not in taken]
    times = Counter(chain.from_iterable(map(features_of, taken)))
    while left:
        seed = max(left, key=lambda seed: sum((1 + times[feature]) ** -2 for feature in features_of(seed)))
        left.remove(seed)
        times.update(features_of(seed))
        yield seed
