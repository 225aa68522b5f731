"""History: the state of any recent point in time, rebuilt from old checkpoints and the log entries after them.

It is local to each node, and is not replicated. docs/operations/history.md describes it for operators.

=========  ======================================================================
protocol   the requests and pages of RAFTKV.HISTORY, and a client's cursor
moments    times and positions as people write them
selection  which database, keys and files a request means
nodes      runs a query at the first node that can answer it
spans      the files: a checkpoint with the entries that follow it
archive    all spans of a node: adding to them, and keeping them within limits
replay     rebuilds the state at a point in time, and lists the writes since then
names      the name of a logged command
later      what has been written since a write that is to be undone
removals   what a command removes by name, whether or not it finds it
changes    the plan of a rewind: how each key goes back
values     the versions of one key, and the commands that build a value
elements   the rules for hashes, sets and sorted sets
lists      those for lists
streams    those for streams
files      those for the file system
moved_keys the keys that a split has put out of reach
queries    runs the requests of clients, each in a thread
keeper     connects the archive and the queries to a running node
=========  ======================================================================

`raftkv.admin.history` sends the commands of a rewind.
"""
