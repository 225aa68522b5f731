"""The protocols that change the membership without an operator. The Raft core executes the changes.

- `join`: how a node joins, updates its address, and learns of its removal.
- `autopilot`: removes members that stay silent, and moves leadership to a better node.
- `attendance`: how long each member has been silent, across leaders and restarts.
- `votes`: the rule by which votes move to waiting learners, and how many voters there are.
- `leaving`: how a node gives up its vote, or leaves, as it closes.
- `replacement`: explains why a member cannot be replaced.
- `initial_members`: keeps a cluster within the nodes that could create it again.
"""
