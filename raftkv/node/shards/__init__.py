"""Sharding at the level of a node: splitting a group, and what the groups send each other. This package does no I/O.

::

    service      `ShardService`: receives the node's events, and relays published messages
    admin        the operations of RAFTKV.SHARD
    splitting    the parent's and the child's side of a split
    gossip       the reports between groups, and the detection of overlapping slots
    resume       plans how the groups serve again after a restore
    former_members  keeps the members that a restore has taken from another group
    status       the slot map for clients and operators
    local_group  this node's own group: its members, and proposing its steps

`kv.shards` holds the replicated state, `node.repair.fork` turns a standby into a node of the child, and
`server.peers.group_links` carries the messages.
"""
