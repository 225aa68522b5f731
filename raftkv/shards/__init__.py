"""Sharding at the level of a node: splitting a group, and the links between groups."""
