"""Begins a new epoch on running nodes, for `raftkv recover` and `raftkv backup restore`.

docs/internals/consensus.md#recovery has the protocol.

- `decision`: who takes part, which source is chosen, and when the command refuses. It is pure.
- `survey`: asks the nodes and the backups.
- `findings`: the words in which the operator sees the result.
- `operation`: asks one node to begin the epoch, and watches until the cluster is whole.
"""
