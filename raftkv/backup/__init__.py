"""Backups: a copy of every row of the state at one log position. The format is in docs/internals/format-backup.md.

==========  ==========================================================================
manifest    the file that describes a backup and completes it
pages       the data file: batches of rows, compressed and optionally encrypted
encryption  keys derived from a passphrase
location    the directory of a backup, on this machine or at an fsspec URL
urls        checking such a URL, hiding its secrets, and connecting to it
archive     writing a backup, and reading one with all checks
download    reading the rows from a node, over its client port
retention   the names of scheduled backups, and deleting the old ones
child       the process in which a node writes scheduled backups to a URL
restore     filling an empty data directory from a backup
==========  ==========================================================================

A node's side is in `raftkv.server.backup_export` and `raftkv.server.backup_schedule`. What a restore changes in the
state is in `raftkv.kv.restore`.
"""
