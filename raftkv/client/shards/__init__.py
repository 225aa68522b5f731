"""How the clients follow the slot map of a sharded cluster. All of it is sans-I/O.

A client has one `ClientProtocol` for each group, so leaders, unique ids and read positions are per group. A pool slot
has one branch, with its own connection and session, for each other group that its calls have needed::

    keys.py        the slots of a command
    branches.py    runs a flow on the connection to another group
    routing.py     sends each command to its group, and follows MOVED
    division.py    the commands that take keys of several slots
    fan_out.py     the commands that concern all groups, and how their replies combine
    listeners.py   a subscription that hears the keyspace notifications of all groups
"""
