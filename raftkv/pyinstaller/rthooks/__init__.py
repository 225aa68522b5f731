"""The runtime hooks that `rthooks.dat` lists.

- `run_child`: lets the frozen application stand in for Python in raftkv's child processes.
"""
