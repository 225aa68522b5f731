"""The exact rules that `raftkv help history` and `raftkv help rewind` print, and ``--help`` leaves out."""

from typing import Final

HISTORY: Final = """\
A time is local unless it has an offset or UTC. You can also write `yesterday 2pm` or 20260301T133205.871Z. A time of
day means its last occurrence, and a local time that a change of the clocks repeats or skips is refused. An age, such as
`1h30m ago` or `now`, counts back from the start of the command, by the node's clock. The position 1042.3 is just after
the third command of log entry 1042, and 1042 is just after the whole entry. Concurrent writes share an entry and its
time, so only a position separates them. A time outside the history is an error that names the earliest possible time.

The history can show any key, so your user needs the admin command RAFTKV.HISTORY. Even --values never shows a user's
password. Each node has its own history, so list all nodes in --server. A node lacks the period that it skipped with a
snapshot. It begins a new history after a restore, a recovery, or the loss or divergence of its state.

The history is in the node's directory `past`. It holds each applied entry, and a hard-linked checkpoint about every
100,000 entries, 128 MiB or 10 minutes. A node rebuilds up to 4 earlier states at a time, by replaying from a checkpoint
and comparing digests. Listing or undoing writes replays everything since, so older writes take longer. Old history is
deleted a sixth of history_ms at a time. history_bytes does not count the oldest checkpoint, so you can undo the
FLUSHALL of a larger state.

Most reads take no space in the history. A short read between two writes of one connection may be logged with them,
without its reply. That applies to up to 16 simple reads, such as GET, that arrive together with both writes. Other
logged reads take at most about as much space as that connection's writes, plus 128 bytes for each write.
"""

PURGE: Final = """\
Your user needs the admin commands, and access to all keys. The purge first erases the past values in the state, as
described below. Every node then deletes its history and its log, rewrites its state, and checks that the old files are
gone. The command names each node that was not purged, and whatever is left.

A watch of the registry or of a dict gets HistoryCompacted if it has not read a dropped change within a second.

The replies that are kept for retries, such as popped values, are dropped for every session that stays idle for a
second. raftkv's clients acknowledge their replies with their next write. A later retry gets Uncertain, and is not
applied again.

For a Machine, running programs save a snapshot, and the purge deletes the call history and the calls that the snapshot
covers. If no program of this release runs, the calls after the last snapshot are left: open the machine once. For a
SyncObj, the purge deletes the calls that the snapshot covers, except the journal's last entry. To cover later calls,
call forceLogCompaction().

The purge waits up to 30 seconds for the content of deleted or replaced files to expire. Content that a program still
has open is left until the program closes the file.
"""

REWIND: Final = """\
--undo restores what the mistake deleted or changed, and deletes what the mistake created. Whatever was changed or
removed later stays as it is. --to and --before restore the old value even then, but delete new keys, elements and files
only with --delete-new. If a write is undone only in part, the report says so, and names up to 20 of each key's elements
that stay; with --json, see undone_in_part and left_elements. A rewind of at most 50 keys prints the command that would
undo it. "Left alone" below means that the key is listed, and that the exit code is 4.

KEYS. The command covers all databases, unless --db or the URL of --server names a database, even /0. --key takes up to
100 glob patterns, as KEYS does. A pattern may have 128 KiB, or 1,024 bytes if it has more than one `*`. Select a longer
key by its beginning and a `*`. The pattern `cart[7]` selects the key cart7, and `cart\\[7]` selects the key `cart[7]`.
--replace warns if a pattern misses a key of its own name that could go back.

LATER REMOVALS. With --undo, a key does not return if it was removed after the mistake, even if that removal found
nothing. Removals are DEL, UNLINK, GETDEL, a TTL in the past, and a conditional deletion whose condition holds for the
old value. The same applies to the elements named by HDEL, HGETDEL, SREM, ZREM, ZREMRANGEBYSCORE, ZREMRANGEBYLEX, LREM,
XDEL, XACK and trimming by MINID. A list is left alone if LREM would have removed only some of its duplicates.

A pop, a trim by position or length, EXPIRE, or another write that had no effect is ignored. In a script or transaction,
ZREMRANGEBYSCORE and ZREMRANGEBYLEX count as pops, because schedulers take their due jobs that way.

LATER WRITES. A string that was written since the mistake is left alone, and so is a key that was replaced by a command
such as RENAME, COPY, RESTORE or SUNIONSTORE. An element that was written since keeps its present value while the other
elements return, and the key is listed if that element had another value before. After a later FLUSHALL, FLUSHDB or
SWAPDB, the keys of those databases are left alone: undo the later command first, and then use --before.

EXPIRY. Keys and hash fields expire at their original time. What would have expired by now is not written, and counts as
back if it is gone. A TTL that was set since the mistake stays. Without such a TTL, a key that was created again gets
its old TTL back. If the mistake only set a TTL, the key returns as it was just before it expired, with the writes that
it got meanwhile. A key with such writes is left alone if the mistake also changed its content, or if such keys expired
at more than 16 different times.

TYPES. Hashes, dicts, sets and sorted sets go back element by element. The missing elements of a list or queue return to
the end that they left. If the list was deleted, they go before the later elements. The list is left alone if that order
is unclear, because the new list has grown at both ends or repeats old elements. A stream's old and later entries are
merged by ID, and its consumer groups go back. A stream with later entries is left alone if its groups have been used
since, or if its IDs collide. A collection in the place of a key of another type is left alone, unless you give
--delete-new or --replace.

The journals of Machine and SyncObj are left alone; restore a backup instead. Revisions and function libraries never go
back. After FUNCTION FLUSH, save the earlier state with `raftkv backup create DEST --before POSITION`, restore that as a
new cluster, and copy the libraries with FUNCTION DUMP and FUNCTION RESTORE.

BUSY AND LARGE KEYS. Missing elements return however busy their key is. To overwrite or delete elements of a busy hash
or sorted set, or to restore a field with a TTL, the rewind uses EVAL. Without that permission, and for a stream, it
tries 50 times to write between two other writes. A list that must change in the middle is left alone if it is written
during the rewind. A collection changes by up to 2,000 elements or 512 KiB at a time. With --replace, a large key is
built beside the present key, and is left alone unless the quota has space for both.

INTERRUPTIONS. A rewind survives the loss of a node. It stops with exit code 3 on Ctrl-C or SIGTERM, if writes are
refused for 15 seconds, or before it would fill the quota. If you delete data to make space, resume once
raftkv_quota_used_bytes has fallen.

The saved plan needs as much space as the old values. If the plan cannot be saved, the rewind warns and continues, and
you can finish it only by repeating the command. Finished steps are marked in the file, but the marks are not synced,
and a boot may empty the temporary directory. So after a power failure, prefer to repeat the command.

--resume makes the remaining steps without the history. It leaves a key alone that has changed since the plan was made,
but does not see removals that found nothing in that time. Repeating the original command plans the rest again from the
history, which must still reach back that far. An age such as 10m then means a later time, so the command keeps the
earlier file, and names it.

If a queue is consumed between the two runs, prefer --resume. Even then, the elements of the interrupted step may be
queued twice. Pushes at either end do not cause that, but may end up between the old elements. If your application
pushes exactly the elements of a list's next step, the rewind may take them for that step.

The plan's file is locked while a process carries it out, so --resume or a second run of the same command exits with 1.
Rewinds with other options, users or temporary directories do not notice each other, so do not run them on one list at
the same time. --resume works at any address of the plan's cluster, also after a restore or a recovery. It does not
repeat finished steps, even if the restore has lost them. Any other cluster needs --other-cluster.
"""
