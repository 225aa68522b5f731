"""The Redis front end: connections, pipelines, transactions, blocking and local commands.

::

    front_end.py          takes requests; `flush` ends each loop iteration
    connections.py        the table of connections
    fast_path.py          dispatches a request whose connection has nothing else in flight
    pipeline.py           dispatches all other requests in order: check, parse, route, issue
    checks.py             permissions, the machine version and other reasons to refuse a request
    routes.py             the table of all routes, and what each waits for
    pipeline_batching.py  splits a pipeline into runs of reads or writes
    reads_between.py      decides which reads enter the log between two writes
    issuer.py             passes a run to the write session, the read scheduler or the blocked clients
    version_gate.py       holds back commands that the cluster's machine version does not know
    transactions.py       MULTI, EXEC, DISCARD, WATCH and UNWATCH
    transaction_quota.py  makes large transactions wait for memory
    exec_reply.py         executes a transaction's local commands, in slices
    blocked_clients.py    BLPOP, XREAD BLOCK and the like
    stopping.py           closes, serves or refuses the clients of a stopping node
    local_dispatch.py     executes local commands
    publish_barrier.py    makes PUBLISH wait for the writes that were acknowledged before it
    commands/             the handlers of local commands
    delayed_replies.py    WAIT, DEBUG SLEEP, and INFO while keys are counted
    key_count.py          the background count for INFO keyspace
"""
