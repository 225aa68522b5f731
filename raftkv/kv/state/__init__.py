"""The keyspace through which commands read and write, and its bookkeeping.

Modules:
    deletions             the record of deleted keys, for WATCH
    cleanup_debt          makes cleanup keep pace with the writes
    access_log            the keys that an entry has changed and read, for the clients that cache them
    repeated_reads        the replies to repeated reads of a collection, while its value row is the same
    keyspace              `Keyspace` and `Changes`: how commands read and write
    keyspace_values       value lookups, the base class of `Keyspace`
    savepoints            undoes commands and transactions, a base class of `Changes`
    metered_keyspace      charges reads outside the log for their lookups
    background_keyspace   limits the time and memory of a read on a worker thread
    overwrite_filter      spares a SET the read of its key
    pending_keys          the sorted index of a batch's own writes
    read_ahead            pages of the collections that a batch scans repeatedly
    pending_values        scans of the keys that see a batch's own writes
"""
