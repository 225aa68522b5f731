"""Measures which dangerous situations the simulations have reached.

- `crash_points`: names every disk operation in which a node can crash.
- `hazards`: the known bugs of Raft systems, and the situation that provokes each.
- `probes`: counts those situations.
"""
