"""Commands that a node answers by itself, without the log, and the transaction commands.

::

    dispatch.py          the table of local commands; PING, HELLO, RESET, WAIT and the RAFTKV.* options
    context.py           what the handlers need from the router
    backup.py            RAFTKV.BACKUP
    acl.py               AUTH and ACL
    client.py            CLIENT
    cluster.py           CLUSTER
    command.py           COMMAND, and every HELP subcommand
    config.py            CONFIG
    info.py              INFO and ROLE
    monitor.py           MONITOR
    scripting.py         SCRIPT and FUNCTION
    server.py            TIME, DEBUG, LATENCY, SAVE and the like
    slowlog.py           SLOWLOG
    pubsub.py            SUBSCRIBE, PUBLISH and PUBSUB
    pubsub_broadcast.py  sends published messages between nodes and detects gaps
    transactions.py      MULTI, EXEC, DISCARD, WATCH and UNWATCH
"""
