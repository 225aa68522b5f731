"""Backups and history: their formats and their stores. Each package imports only from those below it.

::

    upload/      uploads a node's new entries
    restore/     chooses the source of a restore, and rebuilds the state from it
    continuous/  the logs of a continuous backup, as they lie in a store
    history/     a node's old checkpoints and entries, from which the past is rebuilt
    full/        full backups
    stores/      directories, S3 and SFTP

A running node's part is in `raftkv.server.backup`, and the operator's part is in `raftkv.admin.backup`.
"""
