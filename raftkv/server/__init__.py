"""Runs a `raftkv.node` on real sockets, threads and disks, with asyncio.

Lifecycle:

- `server`: `Server`, which opens, listens, runs, drains and closes.
- `config/`: the settings.
- `startup/`: opens the data directory, and decides whether the node resumes, joins or creates a cluster.
- `node_config`: translates the settings for the node's components.
- `wiring`: connects the node to the ports and the WAL writer thread.
- `topology`: decides which nodes to connect to.
- `running_host`: what a running node answers to its peer connections.
- `deleted_files`: stops the writes of a node whose log has been deleted.
- `read_only`: the copy of a stopped node's data that a read-only node serves.
- `runtime/`: the event loop, threads, the clock and file descriptors.
- `lua/`: the sandboxed process in which a leader runs scripts.
- `process/`: what only a dedicated node process does.

Ports:

- `clients/`: the client port, and the connections of an embedding program.
- `peers/`: the peer port.
- `admin_port/`: HTTP, /readyz and the Prometheus text format.
- `network/` and `encryption/`: the sockets and the TLS of all ports.

Operations:

- `reports/`: what a node says about itself.
- `monitoring/`: counters and histograms, and the live page.
- `operations/`: an operator's changes to the leadership, the members, the settings and the shards.
- `recovery/`: a node's part in `raftkv recover` and `raftkv backup restore`.
- `backup/`: full and continuous backups.
"""
