"""Exhaustive experiments on small simulated clusters, as opposed to random seeds.

- `crash`: crashes a node in every disk operation of a workload.
- `crash_workloads`: those workloads. `harness`: the scripted cluster that runs them.
- `corruption`: tries every combination of corrupt log entries.
"""
