"""What the operator knows of its cluster: who is a member, and who holds which writes.

The operator writes only to the cluster that it created first, and never destroys the last copy of a write by its own
choice, unless it takes the whole cluster back to a backup or a copy. So every write can be recovered, whatever else has
happened.
"""

import signal
from itertools import count

from raftkv.storage.ephemeral_disk import EphemeralDisk
from raftkv.support.polling import poll
from tests.automation import rules
from tests.waiting import DEADLINE_SECONDS

POLL_SECONDS = 0.1


class Fleet:
    """The hosts of one run.

    Args:
        shell: Runs the commands. Only nodes of its installation must keep the rules.
        deadline_s: How long the cluster may take to reach a state that a rule requires.
    """

    def __init__(self, shell, deadline_s):
        self.shell, self.deadline_s = shell, deadline_s
        self.hosts = {}
        self.names = {}
        """The peer address of each node that there has ever been."""
        self.identity = None
        """The cluster id and the unique id of the operator's cluster."""
        self.view = None
        """The latest status from that cluster's most current node."""
        self.keys, self.written_index = set(), 0
        self.departed = set()
        """The ephemeral nodes that joined, and closed while the cluster was healthy. No majority may need them."""
        self.saved = {}
        """The backups and the copies of directories, by name."""
        self.rivals = {}
        """The nodes that rule 7 applies to at present, by host."""
        self.violations = {}
        """The first violation of each rule."""
        self._numbers = count(1)

    def __iter__(self):
        return iter(self.hosts.values())

    def close(self):
        for host in self:
            host.stop(signal.SIGKILL)
            host.machine.close()
        EphemeralDisk().destroy()  # which also deletes what killed nodes have left

    def named(self, name):
        return next((host for host in self if host.name == name), None)

    def is_tested(self, host):
        return host.installation is self.shell.installation

    def violate(self, rule, text, *hosts):
        """Record a violation, unless one of the `hosts` that caused it runs another release."""
        if rule not in self.violations and all(map(self.is_tested, hosts)):
            self.violations[rule] = text
            self.shell.comment(f"VIOLATION of {rule}: {text}")

    def adopt(self, host):
        """Wait until `host` has created or recovered a cluster, and make that the operator's."""
        assert self.wait(lambda: host.leader and host.status.report.founding_id, DEADLINE_SECONDS), host.warnings
        self.identity = host.status.report.cluster_id, host.status.report.founding_id

    def go_back(self, host, keys):
        """Adopt the cluster that `host` has started from a backup or a copy, which must have the writes `keys`."""
        self.adopt(host)
        self.keys, self.written_index = set(keys), 0
        self.observe()
        self.written_index = host.copy.committed

    def new_key(self):
        return f"k{next(self._numbers)}"

    def observe(self):
        """Read each node's status and log, and check the rules that hold at all times."""
        for host in self:
            host.status = host.process and host.read_status()
            if host.status and (report := host.status.report) and not host.copy.is_apart:
                host.known_members = frozenset(node.name for node in host.status.nodes)
                host.copy.is_old &= not host.leader or host.name in host.status.restored
                host.copy.ours |= (report.cluster_id, report.founding_id) == self.identity
                if own := row_of(host.status, host.name):
                    host.copy.committed = max(host.copy.committed, own.committed or 0)
        if answering := self.answering():
            self._adopt_view(self.leader() or max(answering, key=lambda host: host.status.configuration))
        self.rivals = {host: rival for host, rival in self.rivals.items() if not rival.is_over()}
        for host in self:
            has_exited = host.process is not None and host.process.poll() is not None
            for text in host.read_log():
                rules.check_advice(self, host, text)
            if has_exited:
                self.shell.comment(f"  {host.label} has exited: {''.join(host.warnings[-1:])}")
                rules.check_exit(self, host)
                host.ended()
        rules.check_removed(self)
        for rival in self.rivals.values():
            rival.check_writes(self)

    def _adopt_view(self, source):
        if self.view is None or source.leader == source.name or source.status.configuration >= self.view.configuration:
            self.view = source.status
            for host in self.answering():
                row = self.member(host.name)
                host.copy.admitted |= bool(row and row.is_trusted and not host.copy.is_old)

    def wait(self, probe, timeout_s=None, interval_s=POLL_SECONDS):
        """Observe until `probe` returns something truthy, and return that. Return None at the deadline."""
        return poll(lambda: self.observe() or probe(), timeout_s or self.deadline_s, interval_s)

    def answering(self):
        """Return the running nodes that have data of the operator's cluster."""
        return [host for host in self if host.status and host.copy.ours]

    def is_stranger(self, host):
        """Return whether `host` runs with the data of a second cluster."""
        return host.status and host.status.report.founding_id and not host.copy.ours

    def servers(self):
        """Return the members that take commands."""
        return [host for host in self.answering() if host.has_port and self.member(host.name)]

    def leader(self):
        leaders = [host for host in self.answering() if host.leader == host.name]
        return max(leaders, key=lambda host: host.status.term, default=None)

    def member(self, name):
        return self.view and row_of(self.view, name)

    def holders(self):
        """Return the members that have every acknowledged write on a disk."""
        members = [host for host in self if host.has_disk and host.copy.ours and not host.copy.removed]
        return [host for host in members if host.copy.committed >= self.written_index]

    def can_spare(self, *hosts):
        return not self.keys or any(holder not in hosts for holder in self.holders())

    def has_majority(self, hosts, without=()):
        """Return whether `hosts` have the data of a majority.

        During a change, every member may be needed. An old copy votes only if all voters answer.
        """
        admitted = [host for host in hosts if host.copy.admitted]
        names = {host.name for host in admitted}
        if self.view.changing:
            return names >= {node.name for node in self.view.nodes}
        voters = set(self.view.voters).difference(without)
        counting = names if names >= voters else {host.name for host in admitted if host.copy.counts}
        return 2 * len(voters & counting) > len(voters)

    def serves(self):
        return self.leader() and self.has_majority(self.answering())

    def is_healthy(self):
        """Return whether there is a leader, and every member runs in its final role, except closed programs."""
        if not self.leader() or self.view.changing:
            return False
        following = {host.name for host in self.answering() if host.leader == self.view.leader}
        rows = [row for row in self.view.nodes if row.name not in self.departed]
        return all(row.name in following and row.is_trusted and row.membership != "learner" for row in rows)

    def write(self):
        """Write a key, and check that the earlier ones are there. Return whether it was acknowledged."""
        durable = [host for host in self.holders() if host.leader and self.member(host.name)]
        server = next((host for host in self.servers() if host.leader), None)
        key = self.new_key()
        if not (self.serves() and durable and server and (keys := server.write(key))):
            return False
        if lost := self.keys - keys:
            self.violate(rules.RECOVERS, f"acknowledged writes are lost: {' '.join(sorted(lost))}")
        self.observe()
        self.keys.add(key)
        self.written_index = max(host.copy.committed for host in self if host.copy.ours)
        self.wait(lambda: self.holders() and all(host in self.holders() or not host.leader for host in durable))
        return True


def row_of(status, name):
    return next((node for node in status.nodes if node.name == name), None)
