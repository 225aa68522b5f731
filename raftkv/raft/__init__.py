"""The Raft consensus core: the decisions of one node, without any I/O.

This is Raft as described by Diego Ongaro and John Ousterhout in "In Search of an Understandable Consensus Algorithm"
(extended version; cited as "the paper") and extended in Ongaro's dissertation ("the thesis"). The core is a pure
function of its inputs. It has no clock, disk or network, and draws random numbers only from the generator that it is
given. The code that drives it and performs the I/O is called the *runtime*.

Interface
    `Raft(config, stored, rng)` starts from the state on disk. The runtime feeds it time with `tick`, messages with
    `step`, and requests with `propose`, `read_index`, `transfer_leadership` and `request_snapshot`. `ready` returns the
    resulting work as numbered batches. The runtime reports progress with `persisted` (a Ready is durable), `applied`
    (the state machine has reached an index), `fetched` (older entries were read), `snapshot_finished` and `compacted`.

Writes
    The leader appends an entry and emits it in one Ready both for its own disk and, in `messages`, for its followers
    (thesis, section 10.2.1). A follower checks that the preceding entry matches (paper, section 5.3), appends, and
    acknowledges in `messages_after_persist`, so the acknowledgement is sent only once the entry is durable. The leader
    acknowledges its own entries the same way, with a message to itself. When a quorum has acknowledged an entry *of the
    current term*, that entry and all earlier ones are committed (paper, section 5.4.2). A node applies a committed
    entry only when the entry is on its own disk.

Reads
    The leader records its commit index and starts a round of heartbeats. Replies from a quorum prove that no other
    leader had committed anything when the round began, so the read is served once the recorded index is applied
    (ReadIndex; thesis, section 6.4). All waiting reads share one round. With lease reads enabled, a confirmed round
    stays valid for `lease_ticks`. A follower that forms a quorum with the leader needs no round, because its request
    confirms the term (`confirm_term`, `read_index_for`).

Elections
    A follower whose election timer expires first asks whether it could win, which changes no state on any node
    (PreVote; thesis, section 9.6). A node that hears from a leader ignores the request (leader stickiness; section
    4.2.3), and a leader that does not hear from a quorum steps down (CheckQuorum; section 6.2). Term and vote are
    durable before any message that reveals them is sent. When the runtime reports that the connection to the leader
    broke, followers skip the timeout and campaign after a short delay, staggered by their rank in the sorted voter
    list. They do the same when the adaptive timeout expires, if it is enabled.

Bootstrap
    The initial configuration of a cluster has no incarnations (random ids that identify data directories). The cluster
    *forms* when every voter votes for one leader, which records the voters' incarnations in its first entry. From then
    on a majority decides, and a node that returns under its old name with an empty disk receives the log but does not
    count towards a quorum.

Membership changes
    `propose_change` adds, removes, replaces, promotes and demotes any number of members at once (thesis, chapter 4). A
    configuration takes effect as soon as its entry is in the log. A change of the voters uses joint consensus:
    decisions need a majority of the old voters and a majority of the new ones. Once the joint configuration is
    committed, the leader appends the final one; a new leader completes a change that it inherits. A new node starts as
    a learner and is promoted when it has caught up, unless it is a standby. A leader that loses its vote transfers
    leadership once the change is committed.

Invariants
    * There is at most one leader per term. A leader never overwrites or deletes its own entries. Two logs that agree on
      an entry agree on all earlier entries. A committed entry is in the log of every later leader. No two nodes apply
      different entries at one index (paper, figure 3).
    * begin <= applied <= committed <= last, and applied <= persisted <= last, where `begin` is the latest snapshot.
    * No message that depends on a term, a vote or an acknowledged entry is sent before that is durable on the sender.
    * The same inputs give byte-identical outputs: peers are visited in sorted order.

Degraded states
    * Uncertain log tail (`Raft.uncertain_through`): the end of the log was unreadable, so the node may have lost
      entries that it acknowledged. It follows and stores entries, but does not vote, campaign or count towards a quorum
      until a leader has replicated past everything that was committed.
    * Old copy (`Raft.restored`): the data directory may be an old copy. The node does not count towards a quorum, and
      votes only under the rules in `old_copy`.
    * Quarantined (`Raft.quarantined`): the state machine is lost or wrong. The node stores entries, votes and counts,
      but applies nothing until a snapshot has replaced its state. It campaigns only as a last resort, when there has
      been no leader for so long that it may hold the only complete log. As leader it accepts no proposals and sends no
      snapshots; it replicates its log and transfers leadership to the first caught-up voter with a usable state.
    * Stalled disk (`Raft.disk_hangs`): the node does not campaign. A leader steps down unless it is the only voter.

Assumptions
    Lease reads assume that no two clocks drift apart by more than the bound in `Config.lease_ticks`. The transport must
    not deliver a message from an earlier process of a node after one from a later process; the peer protocol guarantees
    this.

Modules
    types         log entries, hard state, configurations, snapshot metadata
    messages      the messages between nodes
    config        settings
    ready         `Ready`, the contract with the runtime
    node          `Raft`: the interface, term checks, voting and role transitions
    follower      the follower role
    candidate     the pre-candidate and candidate roles
    leader        the leader role
    adaptive_timeout  the election timeout that a follower learns from its leader's messages
    disk_latency  distinguishes a slow disk from a hung one
    pause         announces that a very large write may delay the leader
    eligibility   whether a node may campaign
    old_copy      voting rules for a node whose data directory may be an old copy
    log           the in-memory view of the log
    progress      the leader's replication state and flow control for each peer
    read_index    ReadIndex rounds and leader leases
    quorum        majority and joint-majority arithmetic
    membership    the configurations in the log
    changes       computing the next configuration
"""

from typing import TYPE_CHECKING

from raftkv.support.lazy import lazy_exports

if TYPE_CHECKING:
    from raftkv.raft.node import Raft
    from raftkv.raft.ready import Role
else:
    __getattr__, __dir__ = lazy_exports(__name__, {"node": "Raft", "ready": "Role"})

__all__ = ["Raft", "Role"]
