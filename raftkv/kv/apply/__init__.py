"""The parts of applying an entry: its commands, and the cleanup that follows them.

Modules:
    command_loop   runs the commands of an entry
    kept_replies   drops the long replies that a node does not need
    set_runs       applies a run of SETs at once
    deferral       moves commands that do not fit an entry to a later one
    expiry         deletes expired keys and hash fields
    index_sweep    deletes the stale rows of the expiry indexes
    local_state    a node's own settings and counters
    growth         which writes may enlarge the state, and are refused when space is short
"""
