"""Queries the nodes' history (`raftkv.backup.history`), and puts keys back as they were.

============  ======================================================
fetch         runs a query, and keeps its answer
groups        asks every group of a sharded cluster
plan          fetches the plan of a rewind, and carries it out
preparation   saves a new plan, or checks a saved one
outcomes      counts the changes, and marks them in the saved plan
saved         the file from which an interrupted rewind is finished
identity      the cluster that a saved plan belongs to
rewind        writes the old values of keys, unless they have changed
merge         the same for the elements of a collection
pushed        finds the steps of a list that were made but not marked
files         the same for files
transactions  the requests that those send
quota         stops a rewind before it fills the quota
purge         deletes the history of every node
============  ======================================================
"""
