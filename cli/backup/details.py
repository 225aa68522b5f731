"""The exact rules that `raftkv help backup COMMAND` prints after the options, and ``--help`` leaves out."""

from typing import Final

CREATE: Final = """\
A backup holds the whole replicated state, including users, files and tasks. It omits the member list, the switches for
lease reads and the autopilot, and your settings, secrets, certificates and code.

Without --key-file, the backup is not encrypted. If the node has a passphrase, you must confirm that with
--no-encryption.

Your user needs only the permission +raftkv.backup, which can read all data. The command tries the nodes of --server in
order, so list a follower first to spare the leader.
"""

VERIFY: Final = """\
These rules also apply to `raftkv backup restore`. Both commands load a full backup, and replay the log segments after
it, up to the last uploaded write or to --at. `raftkv help history` describes the forms of --at. Prefer a position if
the nodes' clocks were wrong. If SRC names one full backup inside the location, only that backup is read.

A missing or damaged log segment is an error, which names the last point in time that can be reached. An incomplete last
segment or manifest is only a warning, because a leader may die during an upload. If a running cluster deletes the
chosen files meanwhile, the command chooses again, up to ten times.

A backup log whose files are archived, for example in S3 Glacier, is skipped with a warning if a readable log continues
it, and retention does not delete it. Otherwise the command fails, because the archived log may be the newest. Retrieve
its files, or move them away.

Each group of a sharded cluster has its own backup log, so the groups may reach slightly different points in time.
`verify` checks the groups that existed at the chosen time, and `restore` prints a command for each group.
"""

RESTORE: Final = """\
`raftkv help recover` has the rules for running nodes, and `raftkv help backup verify` those for reading the backup. The
rules below are for --data-dir. Stop all nodes first, and run the command as the node's user or as root. Under root, the
files are given to the owner of the data directory, or of its parent if the directory is new.

A restored node must not serve beside the original cluster. So when the node starts, it first contacts the peers in its
setting `cluster` or `join`, and listens for nodes that dial it.

The restored node serves if it finds empty nodes, which then join it. Their usual settings suffice if those name its
peer address. Otherwise, and after --new-cluster, they need `join` in place of `cluster`. The node also serves if it
finds only a minority of the original cluster without a leader, or if you gave --replace-cluster. The original nodes
then stop for good.

The restored node exits with 1 if it finds a cluster with a leader or a running majority, even a cluster that was
created again since the backup. A majority here is more than half of the voters, or more than half of all members. The
node also exits if a peer rejects its secret or certificate, because that peer may belong to a working cluster. If
several restored nodes meet, a node that has served before continues. If none is serving, the node whose name sorts
first starts to serve. The others exit with 1.

A node that refuses to serve writes the file restore_refused into its directory, which keeps the node from starting
again. To let the node join the other cluster, move its directory away and start it empty. To serve its data after all,
stop the other nodes and delete that file. If its credentials were wrong, correct them and start it again.

If the restored node finds no other node, it serves, but the restore is unconfirmed: `raftkv health` reports degraded,
and `raftkv doctor` warns. Both commands fail if a peer then rejects the node's credentials. The node keeps serving,
because a peer that has not proved the secret must not be able to stop it. The node stops looking for the original once
it has a second member. If the two clusters meet after that, both continue. The original logs restore_ignored, and
`raftkv health` fails if --server lists nodes of both.

Revisions, lease ids and fencing tokens jump to the Unix time in microseconds. If an earlier restore ran with a fast
clock, its numbers lie in the future. The restore of a single full backup is then refused until the clock has caught up.
The restore of a continuous backup continues at least a billion above the highest number in the location. Numbers can
still repeat if the cluster with the fast clock never uploaded there.
"""

LIST: Final = """\
A backup log is the series of log segments that one cluster has uploaded. A new leader continues the same log. Each
restore, recovery or rollback begins a new log, which records the log and the entry that it came from. A restore follows
that chain to its end, without comparing clocks. After `raftkv recover` or the restore of a manual backup, the new log
continues what the cluster had written before that command. So a cluster can keep one location for life.

\b
A log is marked as:
  newest     A restore takes this log.
  continued  A later log was restored from it. --at still reaches it.
  forked     Another log could also be the newest.
  abandoned  A rollback chose another log, or a restore undid the
             group's split. --log still reaches it.
  empty      Its node or rollback stopped before the first upload.

A location forks if an unrelated cluster writes there, such as a cluster that started empty or a copy made with
--new-cluster. It also forks if one cluster is restored or recovered twice and both results write there, or if the
original writes there after it was restored or recovered elsewhere.

After a command with --data-dir, that command's clock decides which writes of the original came later. Once the new
cluster has uploaded, every further write of the original is a fork. Without a continuous backup, the clocks always
decide, and the fork appears with the original's next full backup.

The leader looks for a fork about every 10 minutes while it writes, and at most every 10 seconds for `raftkv health` and
`raftkv backup wait`. If it finds a fork, it logs backup_log_ambiguous, and those commands fail. `raftkv backup verify`
fails too, and a restore refuses to choose, and lists a --log option for each cluster.
"""

PRUNE: Final = """\
Without --log, the command deletes every backup log that a later log has superseded, together with its full backups.

You rarely need the command, because the leader deletes old backups by itself. It verifies each new full backup by
reading it back, and then keeps the newest backup_keep full backups, and the log segments since the oldest of them. The
backups from before a restore or a recovery expire in the same way, but not within seven days. The leader never deletes
manual or renamed backups, another cluster's backups, or one side of a fork.

If you turn backup_log_ms off, delete the directories with -log- in their names yourself.
"""

ROLLBACK: Final = """\
A program with take_over need not be stopped first. The rollback stops that program from accepting requests, even if the
rollback then fails. Nothing forks, and the program may keep its data directory.

That works as it does between two instances of the program. The newcomer writes a small numbered file to the location,
and then reads the last log segments. Before an instance acknowledges a write, it uploads the write, and then lists
those files. If it finds a higher number than its own, it accepts no more requests. So either the newcomer finds the
write, or the old instance finds the newcomer. This needs a destination whose listings show every complete upload at
once.
"""

WAIT: Final = """\
Your user needs +@write, +@connection or +raftkv.waitbackup, and no key permission. After a timeout the writes are still
in the cluster, so repeat only the wait. The wait does not notice if a failover has lost a write that was made with
RAFTKV.ACK leader. The rest of this text says what can delay or fail a backup.

The leader uploads log segments from its history, so leave the history on. If the destination is slow, full or
unreachable, writes continue at full speed, and the leader retries and catches up later. If the outage outlasts the
history, or you purge the history, the leader logs backup_log_gap and continues from a full backup, which it makes if
necessary. You cannot restore to a time inside that gap.

A new leader uploads what its predecessor left. A leader that shuts down gracefully uploads the rest itself, and retries
for 8 seconds. If writes are still missing then, it logs backup_log_incomplete.

If the destination is emptied or replaced, the leader notices within about a minute, or as it stops, and uploads its
data again. A directory that vanishes with its mount looks the same, so that upload may go to the wrong disk. The leader
then reports a problem, and waits fail until the earlier files are back or you restart the node. If only some files are
deleted, the leader notices within about 10 minutes after the next write. An idle cluster is safe again after its next
full backup.

A leader without a passphrase uploads nothing if the newest backup is encrypted, and logs why. To turn encryption off,
use a new backup_to. When the passphrase changes, the leader makes a full backup at once. Keep the old passphrase: you
need it until that backup is complete, and to restore to any earlier time.

Unless you have stored them with `raftkv config set`, the leader uses its own backup_to, passphrase and backup_log_ms.
It first compares them with the last report of each other voter that makes backups, so all voters must reach a directory
by the same path. If the leader differs from a majority, or cannot follow a stored value, it uploads nothing and
transfers its leadership. If no voter can take over, it keeps serving, but waits and `raftkv health` fail. They also
fail if the leader differs from some voters and no majority is known, although it then uploads after 5 seconds.
`raftkv config get` names the nodes that differ.

If a full backup fails, the leader deletes the partial files, logs backup_failed, and tries again within a minute. A
full backup also fails after 90 seconds without progress, and the next attempt gets twice as long. `raftkv config check`
finds a malformed URL or a missing package, but does not contact the destination.

For a URL, `raftkv node` writes each full backup in a child process, which Linux kills first if memory runs out. With a
continuous backup, every node keeps one more child process for the uploads, also as a follower.
"""
