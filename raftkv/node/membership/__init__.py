"""The protocols that change the membership without an operator. The Raft core executes the changes.

- `join`: how a node joins, updates its address, and learns of its removal.
- `autopilot`: removes members that stay silent, and moves leadership to a better node.
- `attendance`: how long each member has been silent, across leaders and restarts.
- `leaving`: how an ephemeral node gives up its vote, or leaves, as it closes.
- `replacement`: explains why a member cannot be replaced.
- `founders`: keeps a cluster within the nodes that could found it again.
"""
