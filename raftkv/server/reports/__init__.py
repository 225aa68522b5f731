"""What a node reports about itself.

- `next_start`: finds what would fail the next start, and reloads the cluster secret.
- `status`: facts for INFO, the cluster status, and the values of the metrics.
- `node_report`: what a node reports about its own clock, disk, limits and listeners.
- `waiting`: explains what a node without a leader is waiting for.
"""
