"""The safety checkers. They observe a simulated cluster and raise `Violation` when a rule is broken.

- `invariants`: the main checker, with Raft's safety properties. It feeds the others.
- `durability`: votes, acknowledgements and commits against the contents of the disks.
- `divergence`: only replicas with a wrong state are quarantined.
- `clock`: the time stamps in the log.
- `ranks`: the rank indexes of sorted sets against their members.
- `chunks`: the chunks of long strings against their value rows.
- `versions`: the machine versions in the log during rolling upgrades.
- `autopilot`: the autopilot's removals and leadership transfers.
- `leaving`: an ephemeral node that was allowed to close has no vote.
- `shutdown`: a graceful shutdown answers its requests and transfers leadership.
- `pops`: each popped element reaches its client.
- `model`: an independent state machine, with `model_values`, `model_collections`, `model_databases`,
  `model_functions` and `model_deferrals`.
- `model_coordination`: the model's part for leases, the registry, locks and tasks.
- `linearizability`: checks client histories without access to the nodes. `raftkv chaos` uses it on real clusters.
"""
