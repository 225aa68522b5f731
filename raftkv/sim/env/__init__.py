"""Simulated replacements for the runtime, driven only by the seed.

- `clock`: the event queue and simulated time.
- `rng`: a faster random generator.
- `disk`: an in-memory disk with crashes, errors and corruption.
- `network`: connections between nodes, with delays, losses and partitions.
- `client_port`: client sockets, in front of the server's own connections.
- `interpreter`: a stand-in for the Lua process.
- `store`: a model of the RocksDB state store.
- `wal_writer`: the WAL writer thread, on simulated time.
"""
