"""Runs one seed of the cluster simulation, and raises its violation."""

from raftkv.sim.cluster import Cluster, PassedSeed, Run, simulate
from raftkv.sim.trace import Violation


def run_seed(seed: int, run: Run | None = None) -> PassedSeed:
    """Simulate `seed`.

    Raises:
        Violation: A rule was broken. The message ends with the seed and the most recent events.
    """
    cluster = Cluster(seed, run or Run())
    result = simulate(cluster)
    if isinstance(result, Violation):
        raise Violation(
            result.rule, f"{result.what}\nin seed {seed}, after these events:\n{cluster.trace.text()}"
        ) from result
    return result
