"""Administers a running cluster through its client and peer ports. It serves the command line, and is not public API.

::

    cluster        `Admin`: some nodes of a cluster, and the login for them
    servers        the text that names those nodes, as a list of addresses or a URL
    peer_ports     `PeerPorts`: an operator's requests, which prove the cluster secret
    cluster_settings  reads and changes the stored settings, through the peer ports
    bootstrap      founds a cluster, through the peer ports of its empty nodes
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
"""
