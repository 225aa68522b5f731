"""Users and what they may do, as in Redis's access control lists. `router.users` applies this to connections.

::

    users       a user's record, and the rows that hold it
    rules       the rules of ACL SETUSER: parsing, applying and describing them
    redis_names the commands of Redis and Valkey that a rule may name even if raftkv lacks them
    targets     the keys, ranges and channels that a request touches
    owners      looks up the tasks and leases that a request names
    check       decides whether a user may make a request
    changes     the logged commands that change users, and the reads of access control
    redaction   removes passwords from a request before it is shown
"""
