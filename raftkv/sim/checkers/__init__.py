"""The safety checkers. They observe a simulated cluster and raise `Violation` when a rule is broken.

- `invariants`: the main checker, with Raft's safety properties. It feeds the others.
- `durability`: votes, acknowledgements and commits against the contents of the disks.
- `divergence`: only replicas with a wrong state are quarantined.
- `clock`: the time stamps in the log.
- `read_indexes`: a read index that a witness has confirmed covers every earlier commit.
- `ranks`: the rank indexes of sorted sets against their members.
- `chunks`: the chunks of long strings against their value rows.
- `versions`: the machine versions in the log during rolling upgrades.
- `autopilot`: the autopilot's removals and leadership transfers.
- `leaving`: an ephemeral node that was allowed to close has no vote.
- `votes`: with the setting `voters`, the voters stay within that number, and no vote passes with a name.
- `shutdown`: a graceful shutdown answers its requests and transfers leadership.
- `pops`: each popped element reaches its client.
- `model`: an independent state machine, with `model_values`, `model_collections`, `model_databases`,
  `model_functions` and `model_deferrals`.
- `model_coordination`: the model's part for leases, the registry, locks and tasks.
- `linearizability`: checks client histories without access to the nodes. `raftkv chaos` uses it on real clusters.

At the end, every started membership change must be complete and every removed node must have stopped. The machine
version must never fall or exceed what a member allows, and must rise once an upgrade is complete. The log's clock and
absolute times must be right to 0.5 s, beyond the run's real delays and drift.

The autopilot may not remove a responsive member or go below `voters` or `min_voters`. A graceful shutdown must answer every
accepted request and transfer the leadership, unless it times out.

In 20% of seeds, lock holders, watchers, a task producer and workers also use the cluster. They move between nodes, are
killed, and are paused for longer than their leases, after which they carry on with stale tokens and fences. A separate
model of the committed log gives the reply to each of their writes. In addition:

- A lease lasts for its TTL from when its last acknowledged renewal was sent, divided by the rate of the fastest clock.
- An election neither shortens nor resets a lease, and an abandoned lease ends in an idle cluster.
- Locks are granted in the order of their requests, with growing tokens.
- No node keeps a client waiting for a lock, an event or a result that it has applied, from the log or from a snapshot.
- No task is claimed before its parents have finished, or beyond its rate limit.
- Once the faults have ended, every task commits or fails with its parents, and the counter that the tasks raise equals
  their number.
"""
