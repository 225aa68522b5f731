"""The exact rules that `raftkv help import redis` prints after the options, and ``--help`` leaves out."""

from typing import Final

REDIS: Final = """\
docs/guides/import-redis.md shows the steps of a move, and the permissions that the importer needs. A user with only
`~* +@read +select` can copy the keys, but no function libraries. The import then also skips its checks for a replica,
other shards, different clocks, evictions and concurrent writes. A note says what was skipped, and the exit code stays
the same. Other notes report keys that only the cluster has, and signs that the source's data is old or partial.

Expiry times are absolute, so the import refuses to run if the clocks differ by more than a minute.

\b
The import lists these things, continues without them, and exits with 1:
  - A key that exceeds a limit, or has a type that raftkv lacks.
  - A database above 15. Import it separately, with --db.
  - A function library that the cluster refuses, or already has with
    other code. --replace overwrites the cluster's library.
  - The other shards of a Redis Cluster. Import each primary in turn.
  - The current data of a replica that has lost its primary. The
    replica's old data is copied.

Without --follow, the exit code is also 1 if a list changed during each of three attempts to read it. The last copy of
that list is kept, and may lack or repeat elements. The import may miss other writes, as any SCAN may, and they normally
give exit code 1 too. They give only a note if the source is a replica or URL names one database, because Redis's count
of writes includes other databases and a replica's deletions of expired keys.

Users, settings, cached scripts and a stream's IDMP state are neither copied nor reported. The idle times of consumers
may start again. Entries that XNACK has released become pending for an extra consumer with an empty name, and other
consumers can claim them at once. With --follow, the copy lacks the zeros that a failing BITFIELD … OVERFLOW FAIL
appends.

Replies count towards the source's maxmemory, so the importer asks for about 1 MiB at a time. The importer asks for less
if the source has little free memory, limits its clients' buffers, or denies INFO or CONFIG GET. A note reports any keys
that the source evicts meanwhile. A source that is already at its maxmemory can evict keys for any reply.

The source measures each page of a list or stream with a read-only script, and serves no other client during that page.
For many small elements, the script takes several times the CPU time of plain reads. A source with tens of thousands of
cached scripts also holds several MiB of Lua's garbage, which Redis 8 counts towards maxmemory. If the source denies
EVAL_RO, the importer prints a note and predicts the pages, which can take many more round trips.

\b
Leave as much memory free as the largest key takes if any of these apply:
  - The source has a large string, element or library, which is read whole.
    So are a stream's groups and consumers, and its first and last entries.
  - The elements of a hash, set or sorted set differ widely in size, a key
    grows just after it was measured, or the source denies MEMORY USAGE.
  - A compressed list has at most 1,000 elements.
  - The source denies EVAL_RO, and has a compressed list or adjacent large
    elements.

The remaining rules are for --follow. The importer begins with a full pass, which compares all keys. Then it works in
rounds, each of which copies the keys that have changed since the previous round. The importer learns of changes through
CLIENT TRACKING, or else through `notify-keyspace-events EA`. If it cannot read that setting, the cutover compares all
keys. While you suspend the importer, as with Ctrl-Z, the source buffers these announcements.

An empty line starts the cutover. After a line with text, the importer asks first. The cutover takes up to two rounds,
and at least 1 s. A round reads each changed key whole, and the consumer groups of every stream. A slow round names its
costliest keys.

Of a stream with over 1,000 entries, a round reads only the new entries. The importer rereads the whole stream after an
XDEL in its middle, or after as many XADDs as the stream has ever had entries. It also does so after RENAME, COPY, MOVE,
RESTORE or XSETID on any key. Any other collection with more than about 1.5 million elements is rewritten whole at each
change, and so is such a stream unless it changes only at its ends. The importer needs at most about 1 GiB of memory,
plus the names of the streams.

A new full pass begins after a restart of the importer, a lost connection, a flush, SWAPDB, or 64 MiB of changed key
names. The importer stops with the cause if the source is unreachable for --timeout. It also stops once five full passes
in a row have failed and --timeout has elapsed. A pass that a flush interrupts does not count as failed.

The importer stops if a node's INFO shows another client's write, script or RAFTKV.EXEC. A write counts even if it was
only queued in a transaction, failed while it ran, or got UNCERTAIN. A write that the node rejected, as with NOPERM or
NOAUTH, does not count. The importer cannot see the writes at a node that it cannot reach.

The importer refuses to begin if the cluster has other data, if another importer is running, or if the move has already
finished. You must start again if the source has restarted or become a replica, or if a program has written to the
cluster. You must also start again if a node started while no importer ran. So if you need to restart the nodes, restart
them one at a time while the importer runs. If a node stopped answering while no importer ran, wait until that node
answers, or start again if the node is no longer running.

To start again, first export any data that only the cluster has. Then send FLUSHALL and FUNCTION FLUSH to the cluster,
which deletes all its keys and libraries, and run `raftkv del --registry raftkv-import/follow`. After a finished move,
do this only if the move was a rehearsal.

Three notes can appear at the cutover. They leave the exit code at 0, because the cluster does equal the source. If the
source has lost a replica, check whether a failover has promoted that replica, and if so start again from the new
primary. If the source has evicted keys, check that your programs can do without them. If the source still accepts
writes, make it refuse them. That last check cannot see users' rules or a firewall, and may need CONFIG GET if the
source has replicas.
"""
