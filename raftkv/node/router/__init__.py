"""The router decides which client request waits for what. It is pure, and `Router` is its only entry point.

Each part imports only those below it::

    router.py             passes the node's events to the parts
    frontend/             the Redis front end: connections, pipelines, transactions, blocking and local commands
    pubsub/               SUBSCRIBE and PUBLISH
    users/                logins, permissions and the audit trail
    scripts/              dry runs, BUSY and SCRIPT KILL
    shards/               MOVED and CROSSSLOT, in a sharded cluster
    tracking/             CLIENT TRACKING: invalidates the caches of clients
    backup/               requests that wait for the continuous backup
    replicated/           reads and writes: sequence numbers, forwarding, retries, log entries and read indexes
    overload/             backpressure, the memory budget, admission control and quotas

Shared definitions::

    interfaces.py         what the router needs from the rest of the node, and `RouterSettings`
    feature.py            the interface through which pub/sub, users and scripts are reached
    connection.py         one client's requests, and their replies until they may be delivered
    ordering.py           the state that orders one client's requests
    consistency.py        the levels of RAFTKV.READ and RAFTKV.ACK
    long_requests.py      parses requests with very many arguments in a worker thread
    transaction_state.py  a connection's watched keys and queued commands
    write_run.py          consecutive writes of one connection, waiting for their replies
    stats.py              the counters and latencies of INFO and the metrics
    counters.py           the counters of one command
    slow_log.py           the latest slow requests

docs/internals/request-path.md follows a SET and a GET through them.
"""
