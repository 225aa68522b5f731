"""Fault injection. Each kind of fault is a function of a `FaultContext` and a random stream.

- `plan`: draws which faults happen, and when.
- `scheduler`: injects the planned faults, and heals the cluster afterwards.
- `base`: `FaultContext`. `budget`: how much may be lost while the membership changes.
- `process`: crashes, pauses, clock faults and divergence.
- `network`: partitions and connection resets.
- `disk`: slow, failing, full and corrupt disks. `corruption`: where a WAL may be corrupted.
- `full_disks`: crashes while a follower drops its state, and the check that it gets one again.
- `membership`: membership changes.
- `settings`: changes of the stored settings, and a voter with odd backup settings.
- `upgrades`: rolling upgrades and rollbacks.
"""
