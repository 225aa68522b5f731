"""The commands that use the nodes' history. `raftkv.admin.history` does the work.

============  ======================================================
commands      `raftkv history`, its `purge`, and `raftkv rewind`
options       the options that select a point in time and keys
details       the exact rules that `raftkv help` prints
listing       prints writes
report        prints what a rewind has done, or would do
next_steps    prints the command lines that continue or undo it
============  ======================================================
"""
