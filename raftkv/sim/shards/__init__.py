"""Simulates a cluster that splits into two groups under faults. `raftkv verify shards` is the command line.

- `groups`: nodes that can fork, the links between groups, and each group's checker.
- `clients`: clients that follow redirects and record one history for both groups.
- `cluster`: the run of one seed, with the operator who repeats the split until it succeeds.
"""
