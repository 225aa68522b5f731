"""The state machine's rules for coordination: leases, the registry, locks and tasks (machine version 2).

This state lives in ordered rows of its own, apart from the Redis keys, so FLUSHALL does not touch it.

==========  ==========================================================================
rows        the row layout, counters and wake-up signals
timers      the lease clock, and deadlines on that clock, the log clock and the wall clock
leases      granting and renewing leases, and what is attached to them
registry    ordered keys with revisions, in etcd's data model
history     the bounded history of registry events that watches read
hash_feeds  the bounded history of a tracked hash, which a dict's watches read
locks       fair counting locks, whose tickets are fencing tokens
tasks       tasks, their attempts and fences, retries and schedules
task_records  the stored record of a task
task_dependencies  tasks that wait for other tasks
task_namespaces  keeps the tasks of each database apart
task_lanes  the order in which queued tasks are claimed
task_limits    limits on how many tasks with one key run at a time, or start in a period
task_profiles  an index of the lanes that a worker serves
schedules   which cron schedules are still in use
expiry      what happens when a lease ends or a timer fires
==========  ==========================================================================

The commands that use these rules are in `raftkv.kv.commands`.
"""
