"""Hazards: what has gone wrong in real Raft systems, each named after the rule that prevents it.

A simulation says something about a hazard only if the dangerous situation arose in it. `sim.coverage.probes` counts
these situations from outside the product. A hazard whose count stays at 0 is not covered.
"""

from typing import Final

from msgspec import Struct


class Hazard(Struct, frozen=True):
    """A hazard (`title`) and the `situation` that is counted for it. `number` identifies it in JSON reports."""

    number: int
    name: str
    title: str
    situation: str


_TABLE: Final = (
    (1, "atomic-term-and-vote", "crash between writing term and vote", "a node crashes while writing its hard state"),
    (
        2,
        "durable-vote",
        "vote never persisted",
        "a node that voted before a restart gets a request from another candidate of that term",
    ),
    (3, "sync-before-reply", "reply sent before its fsync", "power fails while messages wait for an fsync"),
    (
        4,
        "step-down-keeps-vote",
        "step-down in the same term clears the vote",
        "a candidate or leader steps down within its term",
    ),
    (5, "stale-vote", "vote response of an older term is counted", "a vote response of an older term arrives"),
    (6, "rejected-vote", "rejection counted as a vote", "a candidate is rejected in its term"),
    (
        7,
        "stale-self-ack",
        "own acknowledgement or vote counted in a later term",
        "it becomes durable after the term has changed",
    ),
    (8, "proposal-term", "term changes during a proposal", "a leader steps down with uncommitted entries"),
    (
        9,
        "commit-own-term",
        "entry of an earlier term committed by counting",
        "a leader learns that a majority holds such an entry",
    ),
    (10, "late-append", "late append truncates a matching suffix", "an append ends inside a log that matches it"),
    (11, "ack-verified-only", "acknowledging more than was verified", "an append verifies less than the log holds"),
    (
        12,
        "rejection-keeps-commit",
        "rejection moves the commit index",
        "a mismatching append carries a newer commit index",
    ),
    (13, "monotonic-commit", "commit index decreases", "a leader's message carries an older commit index"),
    (14, "monotonic-match", "match index decreases", "an acknowledgement arrives after a newer one"),
    (
        15,
        "overwritten-write",
        "index overwritten while it is being written",
        "an append conflicts with entries that are not yet durable",
    ),
    (
        16,
        "stale-rejection",
        "delayed rejection mistaken for a shorter log",
        "a rejection arrives for an acknowledged index",
    ),
    (
        17,
        "real-previous-entry",
        "leader cannot read its log",
        "entries to be sent were compacted before they could be read",
    ),
    (
        18,
        "leader-self-ack",
        "single voter commits before its fsync",
        "power fails in a one-node cluster while an entry is being written",
    ),
    (
        19,
        "stale-ack",
        "acknowledgement counted by a later leadership",
        "an acknowledgement of an earlier term reaches a re-elected leader",
    ),
    (
        20,
        "commit-verified-only",
        "follower commits an unverified tail",
        "the commit index and the log both extend beyond what the append verified",
    ),
    (
        21,
        "atomic-applied-index",
        "applied index stored apart from the data",
        "a node restarts with an older state than it had",
    ),
    (
        22,
        "deterministic-apply",
        "applying depends on something local",
        "nodes whose wall clocks differ by over 1 s reach the same state",
    ),
    (23, "exactly-once", "retry without a session counts twice", "a command is in the log twice"),
    (
        24,
        "stale-leader-read",
        "lease holder pauses or its clock jumps",
        "a deposed leader that still believes that it leads receives a read",
    ),
    (25, "unique-read-id", "read index ID reused", "a response to an earlier round arrives"),
    (
        26,
        "read-after-first-commit",
        "read before the first commit of the term",
        "a new leader receives a read before that commit",
    ),
    (27, "failing-command", "command that raises stops the apply loop", "a command fails while it is applied"),
    (28, "client-failure", "client callback raises", "a reply is sent to a disconnected client"),
    (
        29,
        "snapshot-conflict",
        "conflicting entry at the snapshot's index is kept",
        "a snapshot replaces a log that has another entry there",
    ),
    (30, "stale-snapshot", "old snapshot truncates a newer suffix", "a snapshot arrives at a node with a longer log"),
    (31, "snapshot-position", "position moves without the data", "a node crashes while installing a snapshot"),
    (
        32,
        "crash-before-trim",
        "crash between snapshot and log trim",
        "a node starts with an installed snapshot that is ahead of its log",
    ),
    (33, "snapshot-membership", "old membership survives a snapshot", "a snapshot brings another configuration"),
    (
        34,
        "snapshot-transfer-ends",
        "log compacted during a transfer",
        "the log is compacted while a snapshot is being sent",
    ),
    (35, "directory-sync", "rename without a directory fsync", "power fails while a rename is not durable"),
    (
        36,
        "flush-before-compaction",
        "log compacted ahead of the durable state",
        "power fails after a compaction, with unflushed state",
    ),
    (
        37,
        "change-after-first-commit",
        "changes of two leaders without an entry in between",
        "a new leader holds an uncommitted change of an earlier term",
    ),
    (
        38,
        "joint-quorum",
        "joint quorum counted on the union",
        "a majority of the union holds an entry, but not a majority of each half",
    ),
    (
        39,
        "removal-under-faults",
        "removal, partition and crash together",
        "a member is removed while nodes are down and links are cut",
    ),
    (
        40,
        "learner-votes",
        "learner refuses a needed vote",
        "a node that is a learner in its own log is asked for its vote",
    ),
    (
        41,
        "campaign-configuration",
        "campaign under an unapplied configuration",
        "a node campaigns before it has applied the committed configuration",
    ),
    (
        42,
        "wiped-node",
        "wiped node returns under its old ID",
        "a node that has only a member's name is asked for its vote",
    ),
    (
        43,
        "one-change-at-a-time",
        "two membership changes at once",
        "a change is requested while another is in progress",
    ),
    (44, "partial-partition", "partial partition", "the leader loses its link to a node that still reaches the others"),
    (
        45,
        "electable-node",
        "PreVote rejects the only electable node",
        "a node that still follows a dead leader receives a PreVote",
    ),
    (
        46,
        "hung-leader-disk",
        "disk hangs while heartbeats continue",
        "a leader's disk hangs for longer than an election timeout",
    ),
    (
        47,
        "leadership-transfer-ends",
        "transfer flag is never cleared",
        "a leadership transfer lasts longer than an election timeout",
    ),
    (48, "leave-probe", "caught-up follower stays in probe", "a follower in the probe state acknowledges"),
    (49, "disruptive-node", "returning node deposes a healthy leader", "a leader learns of a newer term"),
    (50, "quarantine-minority", "quarantine without a majority", "replicas differ"),
    (
        51,
        "log-clock-outlier",
        "leader a year ahead stamps the log",
        "a node whose wall clock is off by more than a day becomes leader",
    ),
    (
        52,
        "lease-survives-disconnect",
        "connections break during a read lease",
        "a follower loses its connection to a live leader while leases are on",
    ),
    (53, "split-vote", "two followers campaign at once", "two nodes lose their connection to the leader within 50 ms"),
    (
        54,
        "uncertain-tail",
        "corrupt last WAL batch mistaken for a torn one",
        "a node starts with an uncertain log tail",
    ),
    (
        55,
        "state-within-log",
        "state flushed beyond the durable log",
        "power fails during a log write while the state is at the durable end",
    ),
    (
        56,
        "membership-from-log",
        "older state decides the membership",
        "a node starts with a configuration that is in its log but not in its state",
    ),
    (57, "resend-keeps-session", "command resent without its session", "a session batch is resent to another leader"),
    (
        58,
        "connection-order",
        "commands of a connection take two paths",
        "a follower receives a pipeline of writes and reads",
    ),
    (59, "atomic-command", "command fails halfway", "a command fails in the middle of a session batch"),
    (
        62,
        "control-before-bulk",
        "large message delays a heartbeat",
        "a control message is sent while a bulk message is in flight",
    ),
    (63, "model-store-fidelity", "model store is more forgiving than RocksDB", "a crash loses unflushed batches"),
    (201, "autopilot-spares-live-members", "autopilot removes a live member", "the autopilot removes a member"),
    (202, "autopilot-waits", "autopilot makes leadership flap", "the autopilot transfers leadership"),
    (203, "shutdown-drains", "shutdown drops requests", "a graceful shutdown begins with requests in flight"),
    (204, "shutdown-transfers", "shutdown causes an election", "a leader begins a graceful shutdown"),
    (205, "shutdown-hands-over", "shutdown loses the majority", "a voter with a successor stops during an election"),
    (211, "lease-lasts-ttl", "lease ends early", "a lease expires"),
    (212, "lease-ends", "election resets a lease", "a lease expires under a later leader than the one that renewed it"),
    (213, "stale-token", "paused lock holder writes", "a write under a stale token is in the log"),
    (214, "fair-lock", "lock passes over a waiter", "a lock passes to a waiter while others wait"),
    (215, "watch-no-gap", "watch skips or repeats an event", "a watcher receives its next events from another node"),
    (216, "wake-after-snapshot", "snapshot hides a wake-up", "a node installs a snapshot while a client waits at it"),
    (217, "stale-fence", "paused worker commits", "an attempt ends under a stale fence"),
    (218, "task-requeued", "task of a dead worker is lost", "a task commits in a later attempt than its first"),
    (219, "task-atomic", "half of a task's writes commit", "one of the writes of an attempt fails"),
    (240, "script-record-fits", "script's calls are replayed on another state", "a dry run sees a wrong state"),
    (241, "changed-read", "transaction commits on a changed read", "a guard finds that its read has changed"),
    (242, "task-rerun", "conflict fails a task", "the commit of a task meets a conflict"),
    (250, "task-database", "databases share a task", "two databases have tasks with one id"),
    (251, "task-shared", "upgrade strands a task", "a task from before machine version 9 is claimed after it"),
    (252, "compaction-bound", "purge hides a change from a watch", "changes follow the bounds of a compaction"),
    (253, "task-parents", "task passes its parent", "a task is enqueued while one of its parents is unfinished"),
    (254, "task-rate", "tasks start too often", "a task with a period is claimed soon after its slot was freed"),
    (255, "task-cancelled", "cancelled task commits", "an operator cancels a task that a worker runs"),
    (256, "task-retried", "retried task is lost", "an operator retries a failed or cancelled task"),
)

HAZARDS: Final[dict[str, Hazard]] = {fields[1]: Hazard(*fields) for fields in _TABLE}
"""All hazards by name."""
