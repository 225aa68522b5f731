"""Third-party programs that rely on Lua scripts, used as their READMEs show.

Most keep global state, so each runs in its own process. Its arguments are the URLs of two nodes.

::

    with_bullmq.py       priorities, delays, retries, deduplication, flows, schedulers and events
    with_cacheops.py     cached querysets and functions, and their invalidation
    with_channels.py     both channel layers
    with_dramatiq.py     results, retries, delays, pipelines, groups and rate limits
    with_redbeat.py      a schedule, and the lock that admits one scheduler
    with_redis_lock.py   locks that block, expire and are reset
    bullmq_worker.py     a worker that records its jobs in a file; configured by the environment
    dramatiq_worker.py   likewise, for the `dramatiq` command
    steady_jobs.py       a worker or a producer of each job queue, for the tests of stalls
    delivery/            counts what arrives through each queue and cache
"""
