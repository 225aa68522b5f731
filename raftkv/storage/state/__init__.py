"""The state machine's store on disk, and the snapshots that replace it.

The state is the result of applying the log, so it has no write-ahead log of its own: after a crash it reopens at its
last flush, and the Raft log is replayed from there. A snapshot is sent as a RocksDB checkpoint, received into a
staging area, verified, and then installed atomically as a new *generation* of the store.

Modules
    `rocksdb`           `RocksStore`, the ordered key-value store
    `blob_files`        the files that hold large values apart from the tables
    `write_back`        `WriteBackStore`, the cache of rows in front of it
    `churned_ranges`    remembers the live rows among many tombstones, so that scans stay fast
    `string_headers`    remembers the headers of long strings, so that EXISTS need not read them
    `row_counts`        keeps the number of keys while clients ask for it
    `gaps`              remembers where a view has no rows
    `reclaim`           returns the space of deleted rows to the file system
    `live_size`         distinguishes live data from garbage near the quota
    `checkpoints`       copies an open store without holding the GIL
    `binding`           checks that RocksDB is installed
    `after_fork`        makes RocksDB usable in a forked child
    `exit_handlers`     notices that RocksDB has shut down before Python
    `directory`         `StateDirectory`: the live generation, checkpoints, snapshot installation and quarantine
    `snapshot_staging`  assembles and verifies a snapshot, and resumes interrupted transfers
"""
