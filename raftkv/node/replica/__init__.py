"""A replica: executes the Raft core's Readies against a durable log and a state machine.

It reaches the network, threads and clocks only through the protocols in `interfaces`, so the simulator runs it
unchanged. `raftkv.node` decides when it runs.

- `replica`: `Replica`, which persists, sends, applies and answers, in that order.
- `interfaces`: its settings, and the runtime, log and listener that it needs.
- `applier`: applies one entry, with a worker thread if that is slow.
- `background_reads`: long reads on a consistent view.
- `compaction`: flushes the state and compacts the log.
- `log_retention`: keeps the entries that a peer needs after a snapshot.
- `store_lifecycle`: reopens the store, drops it, and installs snapshots.
- `snapshot_transfer`: sends and receives snapshots.
- `origin`: keeps the data apart from that of another cluster with the same settings.
- `consistency_check`: compares the replicas' state digests.
- `quarantine`: keeps a diverged state out of service across restarts.
- `disk_space`: the space accounting: reserve and quota, here and at peers.
- `state_drop`: when a follower with a full disk drops its state for a snapshot.
- `match_index`: tracks which members have which entries on disk.
- `statistics`: counters and timings for monitoring.
- `versions`: negotiates the machine version during a rolling upgrade.
- `clock_drift`: logs clock skew and drift.
"""
