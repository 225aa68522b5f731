"""`raftkv recover`, and the part of `raftkv backup restore` that works on running nodes.

- `command`: the options of `raftkv recover`.
- `online`: shows what `raftkv.admin.recovery` has found, asks, and prints the result.
- `offline`: recovers the data directory of one stopped node.
- `details`: the exact rules that `raftkv help recover` prints.
"""
