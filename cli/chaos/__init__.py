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
"""
