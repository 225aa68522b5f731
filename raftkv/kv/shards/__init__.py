"""Sharding in the state machine: which slots a group owns, and the log entries that split it.

A cluster that has not enabled sharding has no `SHARDS_ROW`, and applies its entries without this package.

    state        `ShardState`: the group's phase, and the map as far as the group knows it
    steps        the entries that change that state
    ownership    keyspaces that refuse the keys of other groups
    transition   applies a step; a new group drops what only its parent keeps
    sweep        deletes the keys of other groups
    usage        estimates the keys and bytes in each slot
"""
