"""Runs a node inside a program. Programs import its public class as `raftkv.Node`.

The node itself is a `raftkv.server.server.Server`. This package gives it a thread, decides which `Node` and which
process runs it, and connects clients to it. The collections and machines on top of it are in `raftkv.objects`.

::

    node.py              Node: a cluster node in this process, with its own thread and event loop
    node_file.py         its arguments from a settings file, and from values such as "1s"
    secret_variables.py  refuses a secret that is only in the environment
    host_checks.py       refuses the hosts that leave a node no threads; recognizes the processes of multiprocessing
    run.py               one run of a node, from start to stop, and what a fork leaves of it
    start_deadline.py    how long a program waits for its node to start
    shared_run.py        a node that several processes share
    ownership.py         decides which Node runs a directory that this process has opened several times
    places.py            finds the runs of a directory
    rerun.py             notices that a notebook or script has replaced its Node
    launcher.py          opens the run that a Node's arguments ask for
    internal_handle.py   a Node as raftkv's own threads use it
    listener.py          Listener, the handle of a callback; reports leader changes
    at_exit.py           runs the clean-up after the program's own exit handlers
    sigterm.py           delays a death by SIGTERM until the last upload
    local_client.py      an embedded node's clients, which serve local reads without a round trip
    read_cache.py        the answers that an attached process keeps while they are current
"""
