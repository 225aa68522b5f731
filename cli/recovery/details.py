"""The exact rules that `raftkv help recover` prints after the options, and ``--help`` leaves out."""

from typing import Final

RECOVER: Final = """\
This command and `raftkv backup restore` begin a new epoch of the cluster. Both run on your own machine, and prove the
cluster secret on the peer ports. They ask the nodes in --cluster, and every other member that those nodes know. If all
are empty, they also ask any node with data that has dialed them, such as a standby. The nodes read the backup
themselves, with their own credentials and passphrase.

The source is the node or backup with the highest epoch, then term, then index. One node begins the new epoch from that
source, and the others join in their former roles. Each set-aside-N is a complete data directory, which no node deletes.
The node with the newest data must run the same release as the command.

If a minority of the voters does not answer, the command waits for --timeout, and goes on without them. If more voters
are silent, you must name them in --lost. Make sure that they are off, because they could go on as the old cluster.
Silent nodes are no longer members afterwards. The new epoch keeps dialing them, and a node with old data stops at the
first contact. A node at a new address does not stand in for the member at the old address, which is dialed too. If
nothing answers at the old address, that member needs no --lost.

With --join, the command asks every address of that name in place of --cluster. It refuses while an address is silent
and belongs to no known member, because a node with data may be starting there. If the nodes have the setting voters, it
waits for --timeout until that many answer, and needs more than half of that number. Silent members that the name no
longer lists then need no --lost: your confirmation declares them lost. As a guard, the command refuses if the backup
changes within 3 seconds, or while it waits for your answer.

Embedded nodes take part while their programs run. The command refuses if the source may lack a write that such a program
has read, as with --at. Stop that program, and start it with an empty directory.

The command refuses if it finds the data of two clusters, a forked backup, or a backup that no node can read. It also
refuses if a member with data runs at an address that it has not asked, even if a listed node has the same name, and
then prints the --cluster to use. If the node at such an address rejects the secret or certificate because it belongs to
another cluster, name the member in --lost.

A sharded cluster needs --group. If no node knows that group's members, list them in --cluster. Afterwards, run
`raftkv shard resume`.

Exit code 0 means that every node that answered is a member, and that the continuous backup has the new epoch. With 1,
no epoch has begun, and the nodes run as before. With 3, the recovery may be under way. One node records the whole
recovery before anything else changes, so the nodes complete it by themselves, even if they restart. They must reach
each other at the addresses that the command has used.

In the first phase, one node builds the epoch while the nodes are held: they serve nothing, and their client ports are
closed. /readyz and --show name the recovery. If a node stays down then, the others wait until you run --cancel. The
password of a backup location is not stored, so a recovery that was given a password fails, without having changed
anything, if the node that reads the backup restarts.

In the second phase, the new epoch serves while the other nodes join, so a write may have only one copy. `raftkv health`
fails, and `raftkv doctor` says what the recovery waits for. If a node stays down then, repeat the command with that
node in --lost.

Running nodes refuse some cases, which need --data-dir. Ephemeral nodes and nodes with restore_if_empty
refuse, because their next start decides what they hold. A cluster without a secret refuses, because
only the client password could authorize the recovery, and every application knows that password. Nodes read no single
manual backup and no path outside backup_to, because a request must not grant access to other files. They never stop a
working cluster, so a drill or the replacement of such a cluster needs --data-dir too.

With --data-dir, the command also refuses if the node's last backup location cannot be read. Give --backup-to if that
location needs a password, or has moved. With --show, the command changes no file, and works on a read-only mount. It
needs temporary space for one segment of the node's log, which usually has 32 MiB.
"""
