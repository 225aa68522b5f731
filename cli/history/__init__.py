"""The commands that use the nodes' history (`raftkv.history`).

============  ======================================================
commands      `raftkv history`, its `purge`, and `raftkv rewind`
options       the options that select a moment and keys
fetch         runs a query, and keeps its answer
groups        asks every group of a sharded cluster
listing       prints writes
plan          fetches the plan of a rewind, and carries it out
saved         the file from which an interrupted rewind is finished
identity      the cluster that a saved plan belongs to
rewind        writes the old values of keys, unless they have changed
merge         the same for the elements of a collection
pushed        finds the steps of a list that were made but not marked
files         the same for files
transactions  the requests that those send
quota         stops a rewind before it fills the quota
report        prints what a rewind has done, or would do
next_steps    prints the command lines that continue or undo it
============  ======================================================
"""
