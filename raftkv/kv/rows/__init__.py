"""The rows of the state, and the store that holds them.

Modules:
    digest         the running hash that detects diverged replicas
    ordered_rows   range scans over the rows that are kept in key order
    encoding       the layout of all rows
    databases      where the keys of each database are
    store          the interface of the store
"""
