"""Commands that a node answers by itself, without the log.

::

    dispatch.py          the table of local commands; PING, HELLO, RESET, WAIT and the RAFTKV.* options
    context.py           what the handlers need from the router
    backup.py            RAFTKV.BACKUP and RAFTKV.HISTORY
    shard.py             RAFTKV.SHARD and RAFTKV.SHARDS
    refusals.py          the error replies of administrative commands
    client.py            CLIENT
    cluster.py           CLUSTER
    command.py           COMMAND, and every HELP subcommand
    config.py            CONFIG
    emulation.py         what `emulate_redis` changes in replies
    info.py              INFO and ROLE
    key_specs.py         the keys of a command, for COMMAND INFO and COMMAND GETKEYS
    monitor.py           MONITOR
    rates.py             the rates in INFO
    sentinel.py          SENTINEL, the announcement of a new master, and what the Sentinel address accepts
    server.py            TIME, DEBUG, LATENCY, SAVE and the like
    slowlog.py           SLOWLOG
"""
