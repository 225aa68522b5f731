"""A node's part in `raftkv recover` and `raftkv backup restore`. See docs/internals/consensus.md#recovery.

- `requests`: answers the operator in every phase, and takes a leaderless node out of its cluster.
- `held`: the phase in which a node waits for the new epoch, or begins it.
- `beginning`: the steps of the node that begins it.
- `completion`: the steps that remain once the nodes run in the new epoch.
- `record`: the file that keeps a node held, and says which steps remain.
- `epoch`: builds the first data directory of an epoch, for both the online and the offline command.
- `survivor`: opens a stopped node's data as the source of an epoch.
- `backups`: reads how far a backup location reaches.
- `replacement`: exchanges a directory's data for another's, and keeps the old data.
- `descriptions`: describes a node's data for the operator.
- `lost_voters`: decides whether the voters that a recovery cannot reach could be a cluster.
- `absent`: finds the former members that do not take part, and makes them stop.
"""
