"""The write-ahead log (WAL): the durable Raft log, term and vote of one node.

The log is a sequence of preallocated *segment* files, listed in a *manifest*. Each write appends one *batch* of
checksummed records with a single fsync. Entries are never modified in place: overwriting an index appends a new record,
and compaction removes whole segments. When the writer is idle it appends a *seal*, which lets recovery distinguish a
corrupt last batch from a torn one. `raftkv.codec.wal_record` defines the format, and `raftkv.storage.repair_rules`
the rules of recovery.

Modules
    `wal`          `Wal`, the open log: write, read, compact and seal
    `writer`       `WalWriter`, the thread that does group commit and waits for disk space
    `write_plan`   validates writes and plans their batch
    `index`        the in-memory location and term of every entry
    `segment`      creates and scans segment files
    `manifest`     the list of segments and the start of the log
    `hard_state`   the term and vote, in two slots
    `replay`       opens the log and recovers from a crash
    `corrupt_log`  `CorruptLog`, which reads and repairs a log with corrupt entries
"""
