"""Pub/sub, which bypasses the log. The rest of the router uses only `feature.PubSub`.

::

    feature.py        SUBSCRIBE and PUBLISH
    sentinel_events.py
                      keeps the subscribers at the Sentinel address apart
    subscriptions.py  the index of this node's subscriptions
    backlog.py        delivers the messages of an entry over several loop iterations
    held.py           keeps a peer's messages until the entries before them are applied
    broadcast.py      sends published messages between nodes and detects gaps
    census.py         PUBSUB, and the count of subscribers on other nodes
    peers.py          exchanges subscriber counts between nodes
"""
