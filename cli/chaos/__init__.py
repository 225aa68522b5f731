"""`raftkv chaos`: injects faults into a cluster of real processes while clients record a history, then checks it.

::

    command      the `chaos`, `chaos split` and `chaos check` commands
    text         their reports as text
    phases       the phases of every run
    run          a run of the register workload, and its report
    append       the list-append workload, and the checker of its histories
    split        a run that kills nodes at one step of a split
    nemesis      chooses, injects and undoes the faults
    membership   faults: remove and add a member, wipe and replace one
    nodes        controls the node processes and detects unexpected exits
    history      the recording clients and the history file
    applications lock holders, watchers and task workers, with their own faults and checks
    checker      turns the history and the nodes' logs into findings
    corruption   fault: corrupt a byte of the WAL
    disk_full    fault: fill a small tmpfs
    exhaustion   faults: take the file descriptors, pause in long replies
    fsync_fault  fault: fail fsync with strace

The faults, by target:

- Processes: SIGKILL of a leader, a follower or all; SIGSTOP; SIGTERM, also during startup, which must give exit code 0.
- Network: partitions of the leader or a minority, one-way and bridged; delay, stalls, low bandwidth, resets.
- Leadership: transfers.
- Exhaustion: a node's file descriptors run out; readers pause in long replies.
- State: the state store of a stopped node is deleted.
- Disk space: a node's tmpfs is filled; needs root on Linux.
- Log: one byte is flipped in a closed segment of a stopped node.
- Applications: SIGKILL and SIGSTOP of two lock holders, two watchers and two `raftkv worker` processes, which use the
  public API.
- Fsync: `strace` makes every fsync fail, and the node must exit with code 1 and say why; needs Linux and `ptrace`.

A run passes if every acknowledged write is readable on every node, all digests are equal, and the history is
linearizable. No node may stop or log an error unprovoked, and each flipped byte must be reported with its file and
offset. A run that did too little to be meaningful fails. A failed run keeps its directory.

The tokens of the fenced writes must never fall, each watcher must receive every revision once and in order, and the
counter that the tasks raise must equal their number. The applications' logs and journals are in `applications/`.
"""
