"""Typed snapshots, which also store the types that a machine's annotations would not restore.

A Decimal in a bare dict needs one. The parent package decides when to use them, and its `records` has their format.

::

    corrections.py    finds the values that would lose their types, and restores those types
    known_classes.py  the enums and records that a snapshot may contain
    record_drafts.py  a stored record's fields, before its constructor runs
    state_parts.py    addresses the parts of a state
    migration.py      carries the types through `migrate_fields`
    declared_types.py recovers the types that only the saving class had declared
    call_history.py   the calls that led to a snapshot, for a class that cannot load it
"""
