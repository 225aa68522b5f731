"""`raftkv import redis --follow`: keeps a cluster equal to a running Redis until the cutover.

The source announces the names of changed keys, and those keys are copied again. No command is replayed, and no position
is stored. The final copy is exact because each key was last read after its last change.

::

    run                 connects both sides, and reconnects to the source
    follower            the full pass, the verification, the rounds and the cutover
    live_source         the source, and what it must offer
    feed                collects the names of changed keys
    source_watch        notes evictions, lost replicas, and a source that still accepts writes
    advice              what to do after a move has stopped
    console             the lines of progress, and the request to finish
    problems            what could not be copied
    mirror              makes keys of one database equal to the source's
    large_keys          does that for a large collection, by writing only what has changed
    moving_lists        reads a busy queue in pages
    stream_appends      reads only the new entries of a stream
    differences         the requests that turn one version of a collection into another
    stream_groups       the same for a stream's counters and consumer groups
    library_mirror      makes the function libraries equal
    claim               the lock and the record that make a cluster this importer's
    early_writes        notices other clients' writes to the cluster
    guarded_writes      checks both with each write
"""
