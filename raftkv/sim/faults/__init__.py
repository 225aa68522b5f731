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

The faults, by target:

- Processes: kill, power loss, pause, graceful shutdown, a crash inside a disk operation.
- Clocks: different rates; steps of up to a year on one node, a majority, all, or the non-voters, while the cluster runs
  or is down.
- Network: full, one-way and partial partitions; broken connections, loss, delay, reordering, duplication.
- Disks: read and write errors; slow, hung and full disks; lost directories; old copies; changed or unreadable bytes in
  every kind of file.
- Small disks (14% of seeds): other files fill the disks of one or several nodes and go again, while the data grows and
  shrinks.
- Quotas (10% of seeds): a node's quota runs short, so that the registry's history is trimmed.
- State machine: a replica writes one extra row that no command reads, so only its digest differs.
- Operators: leadership transfer, whose election the old leader may miss; log compaction; replacing a directory when a
  node asks for it.
- Autopilot: a node stays down long enough to be removed; ephemeral nodes and readers join, close and are cut off.
- Settings (10% of seeds): several operators change the stored settings at once, and one voter has odd backup settings.
- Membership (35% of seeds): joins, removals, replacements, promotions and demotions, also several at once.
- Upgrades (20% of seeds): nodes start with the last release, and are upgraded, held back and rolled back; or all write
  a log of version 1 to 7, and are stopped for the upgrade.
- A copy of a sole voter (12% of seeds, after the final check): the cluster shrinks to one voter, whose disk is copied;
  it grows again, may demote or remove that voter, and the copy is put back.
- A second cluster (10% of seeds, after the final check): all nodes start without their volumes and create it, or one is
  restored from a backup and the others join; machines then restart on either cluster's directory.

Nodes that have lost or corrupted data are always a minority, in every configuration that can still decide. The
simulator computes these quorums independently.

A follower that drops its state often crashes while it does so. It must then get a state again without any more space,
even if only a bare majority restarts. Once rebuilt, it must not ask or wait for another snapshot.
"""
