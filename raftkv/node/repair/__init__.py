"""Brings a node from what is on its disk to a state in which it can safely take part in Raft.

`raftkv.storage` recovers the log and the state store separately, using only local files. This package handles what
involves both of them, or other nodes. The operator's `raftkv recover` is in `raftkv.server.recovery`.

Modules
    `startup`            reconciles the log with the state, and builds the Raft core's initial state
    `log_repair`         fetches corrupt log entries from peers before the core starts
    `old_copy`           detects that the data directory was restored from an old copy
    `fork`               turns a standby into a voter of the new group that a split creates
"""
