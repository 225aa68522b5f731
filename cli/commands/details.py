"""The exact rules that `raftkv help COMMAND` prints for the operating commands, and ``--help`` leaves out."""

from typing import Final

NODE: Final = """\
SETTINGS. Text files may be UTF-8 or UTF-16, with any line endings. A settings file may have 64 KiB, and a dotted key 64
parts. A member's name in [cluster] may contain dots, with or without quotes. An unknown RAFTKV_ variable logs
variable_unknown, unless container platforms set that variable. A node without data needs `cluster` or `join`. If both
are set, `join` must come from the stronger source.

SECRETS. A node reads secrets only from files. The node refuses to start with RAFTKV_PASSWORD, RAFTKV_SECRET,
RAFTKV_SECOND_SECRET or RAFTKV_BACKUP_KEY if it would then run without that protection. Nodes and clients use the same
names for password_file and the TLS files, so a client's settings could reach a node by accident. A node therefore
refuses a client's certificate. The node also refuses a new password that belongs to a user other than the default user,
or that comes from RAFTKV_PASSWORD_FILE and contradicts the settings file. The option --password-file skips both checks
of the password.

ADDRESSES. A moved node reports its addresses to the leader. If a member was down meanwhile, the moved node dials that
member within about 2 seconds of its return, or within 15 seconds for a standby. Whenever a node has no leader, it asks
every address of the names in `join`. Members dial the first node of a cluster only at its latest advertise_peer, so all
members must be able to reach that address.

COPIED DIRECTORIES. A node marks its directory as a possible old copy if the files were copied, if a peer remembers a
later start or a longer log, or if you give --restored. Renaming and remounting do not count. `chown -R` and `chmod -R`
count after a crash, and outside Linux or without inode generations also after a graceful shutdown. So in Kubernetes,
set fsGroupChangePolicy to OnRootMismatch. A peer that has crashed may have forgotten its last 5 seconds.

The mark survives restarts. A marked node votes only after every voter has answered, only for the candidate with the
newest log, and only in a new term. Its vote counts again once a leader has caught the node up and every voter has
answered. An empty node cannot answer for a voter that has lost its data, so replace or remove that voter. If the other
nodes have no majority and a voter is down, the cluster commits nothing until that voter returns. If that voter is gone,
or the newest log has an uncertain tail, remove --restored and give --trust-copy with the code from the node's message.
Without a leader, you can run `raftkv recover` instead.

A copy of a cluster's only voter has no other voter to ask. If its settings create a cluster of that node alone, the
node listens briefly and then leads, unless a member names newer voters. With any other settings, the node waits for
such a member, for --trust-copy or for `raftkv recover`. If the copy leads while a standby has newer data, the standby
stops, and you can keep the newer data by running `raftkv recover` on the standby. If a restored backup is meant to
replace the standbys' data, stop the standbys first.

If an old copy has caused a loss, stop a node that still has the writes, and save its directory. Such a node normally
stops by itself, with "an append conflicts with the committed entry" or "both lead term". But a leader that has
compacted its log overwrites that node, and an ephemeral node loses the writes when it stops. A snapshot that was
started without --restored may also lead, and yet answer every request with CLUSTERDOWN. Replace that node with an empty
one, because after a restart it would serve its old data.

If a node logs data_set_aside, a snapshot from an unrelated history has replaced its data. The node first saved the data
in set-aside-N, which it never deletes, and stops if there is no space for that. To use the saved data, stop the node,
move set-aside-N out of the data directory, and run `raftkv recover --data-dir` on set-aside-N.

ELECTIONS. Unless you set election_timeout_ms, a follower's timeout is 2.5 times the longest gap between the leader's
messages in the last 30 to 60 seconds. An election needs a majority that has timed out. The timeout is instead a random
1 to 2 seconds in four cases: until the node has followed a leader for half a second; while read leases are on; during a
write of several megabytes or a long command, and for up to 10 seconds afterwards; and for a minute after a false alarm.
A false alarm is a timeout after which the leader was heard again within a second. Each further false alarm doubles that
minute, up to 16 minutes.

STOPPING. Many Redis programs reconnect after a closed connection, but exit on an error reply. Most also resend a whole
pipeline. So a stopping node tries to close each connection between two pipelines. The node closes idle connections,
except those of subscribers and raftkv's own clients. The node also closes a connection instead of executing a new
request, or when a blocking command outside a pipeline has taken nothing yet. The rest of a pipeline is served for up to
a second. The node cannot always recognize a pipeline, so use MULTI if a pipeline must not be applied in part.

A stopping node replies CLUSTERDOWN to whatever remains of a pipeline after that second, and to a blocking command that
would wait inside a pipeline. The same reply goes to new requests from raftkv's own clients, and to requests after WATCH
or MULTI from ioredis or from a client without a library name. A stopping node that is overloaded or has no leader
replies CLUSTERDOWN instead of serving. Requests that are still queued after 5 seconds are refused. A leader transfers
the leadership once it has answered all requests, or after 2 seconds, and accepts no new connections meanwhile.

DISK SPACE. A node keeps a reserve of free space. With less than 128 MiB beyond that reserve, the node deletes its
history, oldest first. With less than 64 MiB, the node also shortens its log and compacts its state. Space returns
within seconds after a flush, or after you delete half of all rows. Old values of 16 KiB or more are freed once they
take 128 MiB and half as much as the live data, or earlier with a quota. Other space returns gradually with later
writes, or at once when space runs short. raftkv_disk_used_bytes covers the state, the history, the log, up to 64 MiB of
preallocated log, and any snapshot or rewind in progress.

On a full disk, a node still serves reads, and keys and leases expire. The node accepts writes that delete, pop, trim or
set an expiry, as well as leases, locks and changes of users. Other writes fail with CLUSTERDOWN, and have no effect. A
write that exceeds the remaining space fails even before the disk is full. A transaction is accepted if each of its
commands would be, and one with DEL or HDEL may also change counters. A script is undone if it calls a refused command.
Tasks run, finish and can be purged, but a task whose job.writes would be refused waits for space. The space of a
removed file returns after 30 seconds. If other programs use up the reserve, even deletes and reads of expired keys may
fail, and a node that is installing a snapshot stops after 30 seconds.

Deleting keys does not free a full follower, which must first apply the earlier writes. So after 3 seconds without
progress, the follower drops its state, logs state_dropped, and fetches the leader's snapshot. That requires a connected
majority of voters with a newer state, or only a leader if the follower is already quarantined. The leader's state plus
64 MiB must also fit after the drop, and only then; files with other hard links do not count as freed. If the state
would not fit, the follower logs follower_needs_space. Until the snapshot is installed, the follower votes, but serves
no clients. A restart continues the drop.

THE QUOTA. quota_bytes limits the state's compressed files plus its unflushed writes. That size includes deleted data,
so at 95% of the quota the node compacts its state to measure the live data. If the live data takes 90% or more, writes
that add data are refused at the quota, which is checked every 100 ms. Otherwise they are refused only if they get ahead
of the next compaction by half of the quota, and by at least 64 MiB. After a compaction that frees little, the node
pauses for 50 times its duration, or for twice its duration while writes are refused. The pause ends early if you delete
3% of the quota, or one large collection. While the leader's state takes 75% of the quota or more, old versions of
registry keys are trimmed to a sixteenth of the quota, and a watch that needs a trimmed version gets COMPACTED.
"""

BOOTSTRAP: Final = """\
An empty data directory looks the same whether it is new or lost. So with initial_cluster_state = "existing", empty
nodes only join a member that has data, or wait for this command. That is the default for several servers at network
addresses. One server, servers on loopback, embedded nodes and SyncObj default to "new", and create a cluster without
this command. So do `raftkv cluster start`, Compose and the Helm chart.

The command exits with 1, and changes nothing, if a node has other settings or does not answer within --timeout. The
same holds if a node has data but its cluster has no leader. The command also waits 2.25 seconds, or 0.25 on loopback,
for a standby with data to dial the nodes. If one does, the command fails even with --again, and you should run `raftkv
recover`. Exit code 3 means that the nodes were told to create the cluster, but have no leader yet. Run the command
again: repeated and concurrent runs are harmless. Without --config, the only guard against a second cluster is
a backup in --backup-to, or in the backup_to of a node with join.

WHEN IT NEEDS --again. `raftkv init` writes the file unfounded beside operator.toml, and this command deletes that file
before it creates the cluster. The command needs --again if that file is missing beside its --config, or if --backup-to
holds a backup. It needs --again if the setting join of a node also leads to other nodes, because a silent one may have
the data. It also needs --again if such a node finds a backup in its own backup_to, or cannot list that location.

WITH --join. Servers and embedded nodes with the settings join and voters become the initial members that --join or
--cluster names. The command needs exactly as many nodes as voters says. A host name may list only some instances, so
confirm the nodes only if the service has never had a cluster. The command cannot see a cluster that none of these nodes
can find. With TLS, one certificate for that name serves all peer ports. To list the nodes yourself in that case, give
both --cluster and --join. If an interrupted run has given a node another list of members, restart that node. A node
refuses to start with `join` in a directory that has only ever been alone.

CLUSTERS THAT CREATE THEMSELVES. An empty node creates a cluster automatically if it has `cluster`, together with "new"
or restore_if_empty. While a member has such settings, the leader refuses to add a node with a disk that the member's
`cluster` does not list, or to give unlisted nodes a majority. Ephemeral nodes and a SyncObj with
dynamicMembershipChange do not restrict their cluster. If the cluster has already outgrown a node's settings, the node
logs settings_outgrown, and `raftkv doctor` and `raftkv config check` fail.

An empty node that would create a cluster of itself alone first listens for 2.3 seconds, or 0.3 on loopback. Several
initial members listen for 0.5 seconds. If a member of a former cluster dials meanwhile, the node joins that cluster,
and logs cluster_found. If such a member dials later, a node that is still the only member stops. A node does not listen
with restore_if_empty, or if it is embedded and no other node can join it.

STARTING OVER. To discard a cluster's data, stop every node that has the data, and restart the initial members with
empty directories. With "existing", then run this command with --again. Once empty nodes have met a node with the old
data, they refuse to create a cluster until you restart them, because that node may hold the only copy. If that node is
a read-only SyncObj, they continue by themselves a second after it disconnects.
"""

STATUS: Final = """\
The values of other nodes are one heartbeat old. log_uncertain means that a node may lack entries that it has
acknowledged. disk_full means that a node is out of disk space, or has reached its quota.
"""

DOCTOR: Final = """\
The check `quorum` finds members that are down, that lag or whose votes do not count, and a number of voters that is
even or below three. `clocks` finds a wall clock that is more than a second from the majority's. `disks` finds less than
1 GiB or 5% of free space, and log writes that take more than 250 ms. `versions` finds different releases, and a machine
version that is held back. `limits` finds too few file descriptors, more than 80% of the connections in use, and
timeouts that differ or do not fit together. `ports` reports an open port even if a firewall protects that port.
`certificates` warns 30 days before a certificate or the CA expires. `history` finds a history that history_bytes or a
lack of space has shortened.

For `restart`, each node checks its settings, credentials, data files and new addresses every minute, and whenever its
files change. The node tries changed credentials on its peers. The check cannot see a changed command line or
environment. An embedded node, or a node that has read its settings or secrets from a pipe, rereads only its TLS files.

`backups` finds backups that fail or are overdue, and voters or groups whose backup settings differ. Two spellings of
one location do not count as a difference: a final slash, a relative path, a symbolic link, file://, or another login in
the URL. But two names of one host, two mount points of one share, and a link within a file:// URL do count. Standbys
are not compared, and a voter without a client port gets a note. To compare passphrases, your user needs +raftkv.shard,
which also allows splitting the cluster. Without that permission you get a note, and each voter logs access_denied.
Notes are not part of --json.
"""

MEMBER_REMOVE: Final = """\
A removed node stays out, even if it has the setting `join`. The exception is a node that has returned empty, and that
you remove within a heartbeat after an election. That node may join as a new member, so stop the node first.

To bring a removed node back as a voter with its data, run the `raftkv member add` command that the node has logged, and
start the node. To bring it back as a standby, move its data directory away, and add it as a new node. Delete the old
directory once the node has caught up. If you removed an empty node instead of admitting it, run `raftkv member add`, or
empty the node's directory again and start the node with `join`.
"""

AUTOPILOT: Final = """\
LEADERSHIP. A leader transfers the leadership if its disk writes take at least 10 ms, and four times as long as the
fastest node's. The successor must have been healthy and caught up for leader_moves_after_ms. A new leader keeps the
role for at least that long, doubled for each transfer that it has made in the past hour.

REMOVALS. A member's silence counts towards remove_member_after_ms across leaders and restarts. The count starts again
when any node hears from the member, and pauses while there is no leader. A new leader removes no member in its first 3
seconds. If all nodes crash, they forget about a minute of each member's silence. Shorter times apply to an ephemeral
node that has joined, and to a read-only SyncObj.

THE SETTING voters. This setting takes the place of min_voters. If enough voters answer, a new node catches up and waits
as a learner, and only then is the node ready. A voter that shuts down first gives its vote to a waiting learner. During
an election or a stall, it keeps trying for 20 seconds, unless the learner shuts down too. A voter that has been silent
for 3 seconds loses its vote to a waiting learner, unless the autopilot is paused. If no learner waits, nothing changes.
A standby never gets a vote in this way. A node that returns empty under a member's name replaces that member as a
newcomer, and the old directory is refused from then on. An ephemeral node that shuts down leaves at once. Each of these
changes needs a majority of the present voters.

If the nodes disagree about `voters`, the largest value among the connected members applies, and `raftkv doctor` warns.
If the cluster has more voters than that, no running voter loses its vote, but a voter that stops is not replaced. Each
group of a sharded cluster keeps its own voters. The setting is not stored in the data: after a recovery or a restore,
the first nodes that catch up get the votes. Each node dials the stopped members without a vote less than once a second
in total, except for initial members that once ran without `voters`.
"""

TLS: Final = """\
If you use your own CA, a node's certificate must name the node's advertised hosts, and any other host that clients use.
Nodes with a host name in `join` may instead share one certificate for that name, if you also give it as `server`.
The certificate must allow both serverAuth and clientAuth. All files are PEM, and the key is not encrypted. Put
intermediate certificates after the node's certificate. --tls-ca may hold an intermediate CA alone, and then admits only
the certificates that this CA has issued. Revocation lists are not supported.

SIGHUP and Node.reload_tls() reload the certificates at once, and open connections continue. A node spends about 2 ms of
each loop iteration on each port's handshakes, so it keeps serving while thousands of clients reconnect.
"""

USERS: Final = """\
RULES. ACL SETUSER takes the rules of Redis 7.0: commands, categories, key patterns, channel patterns and selectors. The
rules may name commands that only Redis 8.8 or Valkey 9.1 has, but cannot restrict databases. Each command of a
transaction, session or script is checked separately. SORT with patterns needs read access to all keys. ACL SETUSER and
DELUSER are refused inside MULTI.

RAFTKV'S OWN COMMANDS. RAFTKV.CHANGE, TRANSFER, SHARD and BACKUP are in @admin and @dangerous, and need no key patterns,
although a backup holds all keys and the password hashes. RAFTKV.STATUS is in @dangerous. RAFTKV.EXEC, IMPORT and
REVISIONS are in @transaction, and need the watched keys. Every user may run RAFTKV.SESSION, ONCE, READ, ACK and INDEX.
A session belongs to its user, so for any other user the same id names a different session.

The commands of the registry, locks, tasks and leases are in @read or @write. A registry command needs each key, and a
range needs one pattern prefix* that covers the whole range. A lock command needs the lock's name. To revoke a lease or
list its tasks, a user must have been granted that lease, or have access to all keys.

A task command needs the queue's name, and the default queue is called `default`. COUNTS, LIST without QUEUE, and a
command with an unknown id need all keys. AFTER needs read access to the parents' queues. A denied write fails the
task's attempt. Creating and running a stored schedule needs +time, and removing a schedule that does not exist needs
only the default queue. All users of a database share its task ids, so a user who can guess an id can take that id
first, or learn that it is in use. Generated ids have a random part.

A transaction over many dicts also sends HPEXPIRETIME, so give users of replicated objects +@read. The Python clients
find the other nodes with ROLE and CLUSTER SLOTS. Without +role and +cluster|slots, they use only the nodes in their URL.

LOGINS. Before its login, a connection may send one request at a time, with at most 10 arguments of 16 KiB, and is
closed after 10 seconds. In case a password was typed as a name, a failed login does not log an unknown name, and a new
user's name cannot contain an unpaired < or >. ACL LOG keeps 128 entries. --user needs no password if a configured URL
has one for the same user and nodes.

OPEN CONNECTIONS. A node that hears of a change of users holds requests until it has applied the change. The node then
disconnects deleted users, and aborts transactions, waits, subscriptions and monitors that are no longer allowed. A
partitioned node serves local reads to the users that it knew.

If a user loses a permission while a linearizable read is in flight, the read gets NOPERM. There is one exception: if a
later write on the same connection may change the key, as with LRANGE before LTRIM, the read keeps its reply, which may
be the only copy of the data. For that rule, a transaction with a write, or a command such as FLUSHDB, may change every
key. A write, script or transaction in flight may still be applied, and then keeps its whole reply. Such replies can
contain values that were written after the change. The connection of a blocking pop is closed, and an element that the
pop is just taking is lost.

A user who may still write can delete data that the user has failed to read, because GET gets NOPERM and DEL is applied.
So revoke both permissions in one command, and stop a queue's consumers first.

NODES WITHOUT A STATE. While a node rebuilds its state, the node uses the copy in its file `users`. An empty node asks
for a password only if it has the password file. Once a peer reports that there are users, the empty node ends all
logins, drops waiting writes, and answers CLUSTERDOWN until it has received the users.
"""
