"""The router's part of Lua scripts. `kv.scripts` has the state machine's.

::

    feature.py   the interface to the front end: BUSY replies, KILL and FUNCTION STATS
    dry_runs.py  on the leader, runs the scripts of a batch before it is proposed
    progress.py  reports a long dry run to every node
    kill.py      passes SCRIPT KILL and FUNCTION KILL to the leader
"""
