"""The protocols that change the membership without an operator. The Raft core executes the changes.

- `join`: how a node joins, updates its address, and learns of its removal.
- `autopilot`: removes members that stay silent, and moves leadership to a better node.
- `replacement`: explains why a member cannot be replaced.
"""
