"""The limits on a command. They are machine rules.

Modules:
    size_limits   how large requests, values and replies may be
    cost_limits   what one command may cost
"""
