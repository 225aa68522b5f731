"""Administers a running cluster through its client and peer ports. It serves the command line, and is not public API.

::

    cluster        `Admin`: some nodes of a cluster, and the login for them
    servers        the text that names those nodes, as a list of addresses or a URL
    peer_ports     `PeerPorts`: an operator's requests, which prove the cluster secret
    instances      finds the nodes that a service's host name leads to
    cluster_settings  reads and changes the stored settings, through the peer ports
    bootstrap      creates a cluster, through the peer ports of its empty nodes
    completion     waits for a membership change or a leadership transfer
    effects        records whether a command may have changed anything, for its exit code
    member_plan    previews a membership change
    reporter       `Reporter`: receives notes and progress, and spells the commands that messages advise
    diagnosis/     the health of a cluster, and its problems
    transfer/      exports keys to files, and imports them
    redis_import/  copies or follows a running Redis
    backup/        lists, exports and rolls back backups; it needs no cluster
    recovery/      begins a new epoch on running nodes, after the loss of a majority or of all disks
    history/       lists recent writes, and puts keys back
    shards/        finds, splits and resumes the groups of a sharded cluster

Nothing here prints, prompts, handles signals or exits. A failure is a `RaftkvError`.

A command can die between any two of its requests. This is why the cluster is safe after each step:

- `member add`, `remove`, `replace`, `promote`, `demote` and `plan` put the whole change into the log with one request.
  The leader, or its successor, leaves the joint configuration and promotes learners. Until a replacement votes,
  `doctor` reports it.
- `leader transfer` is one request. The leader abandons a transfer after an election timeout.
- `bootstrap` deletes the file `unfounded`, and then releases each node. The file is gone before a cluster can exist, so
  a later run never takes lost disks for new ones. A cluster forms only if all nodes were released and are empty.
- `shard add` demotes the nodes, moves them to the parent, enables sharding, and asks for the split. Each of the first
  three steps leaves a cluster that an operator could have set up on purpose, and a second run skips that step. The
  split begins with one log entry, and the groups complete it.
- `shard resume` resumes one group after another. A suspended group serves nothing, and fails `health`. A second run
  keeps the slots of the groups that have resumed.
- `history purge` erases past values in the state, and then asks each node. No step touches current data, and each node
  completes its own purge. Only exit code 0 promises that the data is gone.
- `recover` and `backup restore` have the nodes record the recovery, and the nodes complete it.
- `config set backup_to` records the move in the log, and the leader completes the move. No write counts as backed up
  meanwhile.
- `backup prune` verifies what will remain. It deletes ancestors before their descendants, and old files before new
  ones. So a log that shrinks never becomes the newest, and never ends at an earlier state.
- `backup rollback` writes a claim if the location has any, then a header, and then a full backup, whose manifest is the
  commit point. A claim alone only makes the program restart.

The operator's own procedures are safe in the same way. While the password changes, both passwords work until a node
restarts. The users are in the log and the backup, and an outdated file never brings the old password back. While the
secret is rotated, a node accepts both secrets until it restarts, and `doctor` fails as long as some node would not be
accepted after a restart. A node rebuilds a damaged state by itself, so no command takes part in that.
"""
