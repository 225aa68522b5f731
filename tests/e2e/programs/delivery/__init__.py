"""Sends numbered payloads through a queue or a cache, and prints how often each arrived intact.

``python -m tests.e2e.programs.delivery PROGRAM URL BYTES COUNT BATCH``. Producer and worker share that process.

::

    load.py      the payloads, and what a job does with one
    queues.py    the queues that have synchronous workers
    aio.py       the queues and message layers for asyncio
    caches.py    the caches
"""
