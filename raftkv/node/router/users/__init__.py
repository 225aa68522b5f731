"""Applies the users' permissions (`kv.acl`) to the connections of a node.

::

    feature.py      the interface to the rest of the router
    directory.py    the users that this node knows, and whether they are current
    control.py      logins, and what happens to connections when users change
    guard.py        checks each request of a restricted connection
    long_checks.py  checks a request with very many keys off the event loop
    open_reads.py   checks the reads in flight again when their user changes
    audit.py        ACL LOG, and the events for failed logins and admin commands
    commands.py     AUTH and ACL
    proposals.py    replicates the node's password file and its offline reset
"""
