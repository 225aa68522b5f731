"""Time in the replicated state.

Modules:
    log_clock     how leaders run the log clock
    wall_clocks   estimates of the nodes' wall clocks
"""
