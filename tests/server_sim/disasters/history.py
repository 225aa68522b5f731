"""Records what each epoch has acknowledged and each node has held, and checks the rules of a recovery."""

from raftkv.storage.disk import OsDisk
from raftkv.storage.identity import read_identity
from tests.server_sim.checker import Violation
from tests.server_sim.internals import Position

KEEPS_WRITES = "recovery-keeps-writes"
ONE_EPOCH = "one-recovery-begins"
SPARES_CLUSTER = "recovery-spares-working-cluster"
KEEPS_DIRECTORY = "recovery-deletes-no-data"
NUMBERS_RISE = "recovery-repeats-no-number"
COMPLETES = "recovery-completes"
ASKS_MEMBERS = "recovery-asks-former-members"
FAILS_CHECKS = "unfinished-recovery-fails-checks"
STAYS_STOPPED = "former-majority-stays-stopped"
STOPS_MAJORITY = "former-majority-stops"


class History:
    def __init__(self):
        self.acknowledged = {}
        """By key: the cluster id of its epoch, and a position at which it was committed."""
        self.backed_up = set()
        self.reached = {}
        """By host and cluster id: the last entry that its present disk has ever had."""
        self.epochs = []
        """The cluster ids that have had a leader, in order."""
        self.highest_index = 0
        self.verdict = None

    def violate(self, rule, text):
        self.verdict = self.verdict or Violation(rule, text)

    def observe(self, host):
        if node := host.node:
            place = host, node.cluster_id
            self.reached[place] = max(self.reached.get(place, Position()), node.persisted)

    def forget(self, host):
        self.reached = {place: position for place, position in self.reached.items() if place[0] is not host}

    def note_write(self, key, node):
        self.acknowledged[key] = node.cluster_id, node.committed
        self.highest_index = max(self.highest_index, node.committed.index)

    def elected(self, host):
        node = host.node
        if node.cluster_id in self.epochs:
            return
        if self.epochs and node.end_index <= self.highest_index:
            self.violate(NUMBERS_RISE, f"{host.name} begins an epoch at entry {node.end_index}, which was used before")
        self.epochs.append(node.cluster_id)
        if len(self.epochs) > 2:
            self.violate(ONE_EPOCH, f"{host.name} begins a second new epoch")

    def check_keys(self, acknowledged, keys, witnesses):
        """A write may be lost only if it is from before the recovery, and neither `witnesses` nor the backup had it."""

        def is_required(key, cluster_id, position):
            is_witnessed = any(self.reached.get((host, cluster_id), Position()) >= position for host in witnesses)
            return is_witnessed or key in self.backed_up or cluster_id == self.epochs[-1]

        if lost := [key for key, write in acknowledged.items() if key not in keys and is_required(key, *write)]:
            self.violate(KEEPS_WRITES, f"the acknowledged writes {lost[:5]} are lost")

    def check_directory(self, host):
        """Each epoch of which the disk has had data is still there, in use or set aside."""
        root = host.usable_path() if not host.process else host.directory.path
        identities = [read_identity(OsDisk(path)) for path in (root, *root.glob("set-aside-*"))]
        present = {identity.cluster_id for identity in identities if identity}
        for (owner, cluster_id), position in self.reached.items():
            if owner is host and position.index and cluster_id not in present:
                self.violate(KEEPS_DIRECTORY, f"the earlier data of {host.name} is gone")
