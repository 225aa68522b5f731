"""Exhaustive experiments on small simulated clusters, as opposed to random seeds.

- `crash`: crashes a node in every disk operation of a workload.
- `crash_workloads`: those workloads. `harness`: the scripted cluster that runs them.
- `fork`: the workload in which a standby becomes a voter of a new group.
- `corruption`: tries every combination of corrupt log entries.
"""
