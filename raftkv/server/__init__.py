"""Runs a `raftkv.node` on real sockets, threads and disks, with asyncio.

Lifecycle:

- `server`: `Server`, which opens, listens, runs, drains and closes.
- `settings`: the settings that users give, and their validation.
- `effective_settings`: combines them with those that the cluster has stored.
- `overrides`: finds the own settings that therefore have no effect.
- `settings_requests`: serves `raftkv config get`, `set` and `unset`.
- `settings_file`: checks the keys and value types of a settings file.
- `node_config`: translates those settings for the node's components.
- `startup/`: opens the data directory, and decides whether the node resumes, joins or founds a cluster.
- `repair`: repairs a corrupt log with the peers' help.
- `wiring`: connects the node to the ports and the WAL writer thread.
- `runtime`: timers, worker threads and failure handling.
- `event_loop`: creates the event loop.
- `thread_pool`: worker threads that keep working while the interpreter exits.
- `rlimit`: divides the file descriptor limit between clients and storage.
- `descriptor_wait`: lets disk operations wait for a free file descriptor.
- `monotonic`: the monotonic clock.
- `reload`: reloads the TLS files, when they change and at SIGHUP.
- `next_start`: finds what would fail the next start, and reloads the cluster secret.
- `deleted_files`: stops the writes of a node whose log has been deleted.
- `lua/`: the sandboxed process in which a leader runs scripts.
- `process`: what only a dedicated node process does.

Ports:

- `client_listener`: the client port, and the batching of requests and replies.
- `client_socket`: the Unix socket of an embedded node that has no client port.
- `client_connection`: one RESP connection.
- `output_queue`: what a connection has yet to send, and the memory that this takes.
- `in_process`: a connection from the program that embeds the node.
- `access`: connects the users to the client port and the data directory.
- `peer_transport`: the connections to other nodes.
- `peer_host`: what those connections ask of their node.
- `running_host`: the answers of a running node.
- `peer_link`: the connections to one of them, and when to dial it.
- `peer_connection`: one connection, with its handshake.
- `peer_encryption`: encrypts such a connection with the cluster secret.
- `group_links`: the connections to the other groups of a sharded cluster.
- `other_foundings`: remembers the peers whose data comes from another founding.
- `topology`: decides which nodes to connect to.
- `http`: the admin port.
- `tls`: the node's certificate and CA bundle.
- `tls_port`: accepts and dials TLS connections, and paces their handshakes.
- `tls_stream`: encrypts one connection.
- `sockets`: TCP helpers for all ports.

Operations and embedding:

- `status`: facts for INFO, the cluster status, and the values of the metrics.
- `metric_types`: describes counters, gauges and histograms without the Prometheus library.
- `metrics`: the Prometheus text format.
- `monitoring/`: counters and histograms, and the live page.
- `node_report`: what a node reports about its own clock, disk, limits and listeners.
- `waiting`: explains what a node without a leader is waiting for.
- `readiness`: the check behind /readyz.
- `admin_commands`: leadership transfer and membership changes.
- `leader_relay`: passes such commands to a leader without a client port.
- `split_commands`: measures and moves a node before a split.
- `recovery/`: a node's part in `raftkv recover` and `raftkv backup restore`.
- `operator_requests`: dispatches an operator's requests on the peer port. `operator_client` sends them.
- `backup/`: full and continuous backups.
- `read_only`: the copy of a stopped node's data that a read-only node serves.
- `starvation`: notices that an embedding program keeps the GIL from its node.
- `local_reads`: direct reads for the threads of an embedding program.
- `paused_scans`: those of its reads that it has begun, and may never finish.
"""
