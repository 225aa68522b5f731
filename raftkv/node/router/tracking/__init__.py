"""Client-side caching: CLIENT TRACKING, and the invalidations that keep clients' caches current.

::

    feature.py    `Tracking`: follows requests and entries, and decides who gets which invalidation
    commands.py   CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO
    tracker.py    one connection's options, and its reads whose replies have not been delivered
    reads.py      which changes came between a read and the delivery of its reply
    backlog.py    divides the work on very many keys into slices
    tables.py     who has cached which key, and who follows which prefix
    outbox.py     the invalidations that have not been pushed yet
    watchdog.py   notices when this node may be missing changes
"""
