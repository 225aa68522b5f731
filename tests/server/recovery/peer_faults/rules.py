"""Checks a recovery at each moment that cannot be undone, from what all disks hold.

- `recovery-keeps-writes`: An epoch lacks a node's writes only if the operator was told that the node is silent, or the node
  has answered no request and is reported as absent. The same holds for the backup, and the nodes that can read it.
- `recovery-spares-working-cluster`: No epoch begins beside a leader that has answered, unless it is declared lost.
- `one-recovery-begins`: An epoch begins only once each node that takes part is held. No node goes back to its former
  epoch while the new one exists or may still begin. Only the loss of a disk makes a second epoch necessary.
- `recovery-deletes-no-data`: A node gives its data up only for an epoch that has begun, and keeps it.
- `recovery-completes`: No node calls a recovery complete, and no command succeeds, before that is true.
- `exit-code-is-true`: No epoch follows from a command that has failed with a definite error.
"""

from collections import defaultdict

from tests.server_sim.disasters.history import (
    COMPLETES,
    KEEPS_DIRECTORY,
    KEEPS_WRITES,
    ONE_EPOCH,
    SPARES_CLUSTER,
)

TRUE_EXIT = "exit-code-is-true"


class Rules:
    def __init__(self, cluster):
        self.violations, self.begun = [], {}
        """`begun` has the recoveries whose epochs have begun, by id."""
        self.silent, self.lost, self.denied = set(), (), set()
        """The nodes that the operator was told to be silent, those declared lost, and the recoveries that were denied."""
        self.recorded, self.completed = [], set()
        """The ids of the recoveries that a first node has recorded, and of those that a node has called complete."""
        self.answering = set()
        """The nodes that have answered since the last command began."""
        self._cluster, self._holds, self._roles = cluster, {}, defaultdict(dict)

    def require(self, is_kept, rule, text):
        if not is_kept:
            self.violations.append(f"{rule}: {text}")
            self._cluster.note(f"VIOLATION of {rule}: {text}")

    def answered(self, sender, peer):
        self.answering.add(peer)

    def joins(self, node, contact):
        is_known = contact.entries and (contact.cluster_id in self.begun or contact.has_leader)
        self.require(is_known, KEEPS_DIRECTORY, f"{node.name} joins through {contact.node}, which lacks the epoch")

    def placed(self, cluster_id, name, role):
        if role != "learners":
            self._roles[cluster_id][name] = role

    def reopens(self, node):
        if node.is_held:
            record = node.record
            self._holds[node] = record.recovery
            self.recorded += [record.recovery.id] * (record.plan is not None)
            self.require(not node.leader, SPARES_CLUSTER, f"{node.name} is held, although it has a leader")

    def logged(self, node, event, fields):
        self.require(not fields.get("exc_info"), COMPLETES, f"{node.name} has a bug: {fields.get('exc_info')!r}")
        if event == "recovery_cancelled":
            self._check_release(node, self._holds.pop(node))
        elif event == "recovery_completed":
            self._check_completion(node, node.record.recovery)
        elif event == "epoch_entered":
            recovery = node.record.recovery
            if recovery.first == node.name and node.disk.data():
                self._check_beginning(node, recovery)
            is_kept = not (node.data and node.data.last.index) or any(one is node.data for one in node.disk.all_data())
            self.require(is_kept, KEEPS_DIRECTORY, f"the earlier data of {node.name} is gone")
            self.require(recovery.id in self.begun, KEEPS_DIRECTORY, f"{node.name} enters an epoch that has not begun")
            node.data = node.disk.data()

    def _check_release(self, node, recovery):
        first = next(one for one in self._cluster if one.address == recovery.peers[recovery.first])
        record = first.record
        is_planned = record is not None and record.recovery.id == recovery.id and record.plan is not None
        exists = first.disk.data() is not None and first.disk.data().identity.cluster_id == recovery.id
        text = f"{node.name} goes back to its former epoch, although {first.name} has begun the new one or still may"
        self.require(not (is_planned or exists), ONE_EPOCH, text)

    def _check_beginning(self, first, recovery):
        cluster, writes = self._cluster, first.disk.data().writes
        has_lost_disk = any(node.was_wiped for node in cluster)
        self.require(not self.begun or has_lost_disk, ONE_EPOCH, f"{first.name} begins a second epoch")
        self.require(recovery.id not in self.denied, TRUE_EXIT, "an epoch begins, although its command has denied that")
        self.begun[recovery.id] = recovery
        self.placed(recovery.id, first.name, "voters")
        for node in cluster:
            takes_part, data = node.address in recovery.peers.values(), node.data
            if takes_part:
                is_held = node.is_held and node.record.recovery.id == recovery.id
                was_held = node in self._holds and self._holds[node].id == recovery.id
                self.require(is_held or was_held, ONE_EPOCH, f"the epoch begins, and {node.name} is not held")
            is_unheard = node not in self.answering and node.address in recovery.absent.values()
            is_reported = not takes_part and (node.name in self.silent or is_unheard)
            self.require(
                not data or data.writes <= writes or is_reported, KEEPS_WRITES, f"{node.name} has later writes"
            )
            is_given_up = node.name in self.lost or is_unheard
            self.require(not node.leader or is_given_up, SPARES_CLUSTER, f"{node.name} still has a leader")
        readers = cluster.backup_readers
        is_hidden = readers is not None and all(node.name in self.silent for node in readers)
        self.require(cluster.backup.writes <= writes or is_hidden, KEEPS_WRITES, "the backup has later writes")

    def _check_completion(self, node, recovery):
        self.completed.add(recovery.id)
        roles, members = self._roles[recovery.id], {name for name in recovery.peers if name not in self.lost}
        self.require(members <= roles.keys(), COMPLETES, f"{node.name} calls it complete before all nodes have joined")
        is_standby = recovery.first not in recovery.standbys or roles[recovery.first] == "standbys" or len(roles) == 1
        self.require(is_standby, COMPLETES, f"{node.name} calls it complete, and a standby still votes")
        self.require(
            self._cluster.is_backed_up(node.data), COMPLETES, f"{node.name} calls it complete without a backup"
        )
