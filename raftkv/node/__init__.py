"""One node: a replica, its router and the membership protocols, assembled and driven by a single event loop.

The server, the simulator and the lockstep benchmark all run this package. Each supplies a `NodeRuntime` with clocks,
timers and I/O. Nothing here opens a socket, starts a thread or reads a system clock.

Its parts:

- `router/`: which request waits for what, and which reply its client gets. It is pure.
- `replica/`: executes a Ready; also compaction, snapshot transfer and consistency checks.
- `repair/`: checks and repairs the log and the state at the node's start.
- `membership/`: joining and leaving a cluster, moving votes, and the autopilot.
- `shards/`: splitting a group, and the links between groups.

The modules that connect them:

- `interfaces`: what a runtime must supply, and the node's configuration.
- `assembly`: `NodeAssembly`, which creates the components and connects them.
- `driver`: the loop iteration and the tick timer. Its docstring gives the order of an iteration.
- `peer_events`: passes peer messages and connection changes to the components.
- `health`: the health reports that nodes exchange.
- `stored_settings`: changes and follows the settings that the cluster stores.
- `backup_agreement`: keeps a voter with odd backup settings from uploading and from leading.
- `commit_notifier`: sends the commit index to followers when no append carries it.
- `registry_quota`: trims the registry's history when the quota runs short.
- `shutdown`: graceful shutdown.
"""
