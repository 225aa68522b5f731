"""The commands by which an operator changes a running cluster.

- `settings_requests`: serves `raftkv config get`, `set` and `unset`.
- `admin_commands`: leadership transfer and membership changes.
- `leader_relay`: passes such commands to a leader without a client port.
- `split_commands`: measures and moves a node before a split.
- `operator_client`: sends an operator's requests to a peer port.
"""
