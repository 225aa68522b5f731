"""What the operator's cluster has committed and acknowledged, as read from the nodes' memory and the clients' replies."""

from itertools import count

from tests.server_sim.internals import Position


class Ledger:
    """The record of one history. The operator begins another when it founds, recovers or takes back the cluster."""

    def __init__(self):
        self._numbers, self._histories = count(1), 0
        self.begin()

    def begin(self, keys=()):
        """Begin a history that must have the `keys`. Nothing is checked until `adopt` names its cluster."""
        self._histories += 1
        self.identity, self.configuration, self.committed = None, None, Position()
        self.keys = dict.fromkeys(keys)
        """The keys that were acknowledged or read, in that order."""
        self.has_grown = False
        """Whether the cluster has ever had a second member."""
        self.dropped = set()
        """The incarnations that a committed change has ever removed or replaced."""
        self.banned = {}
        """The names of the incarnations that `raftkv member remove` has removed, and that have not been added since."""

    def adopt(self, host):
        self.identity, self.configuration = host.directory.identity, host.node.configuration
        self.committed = host.node.committed
        self.has_grown |= len(self.configuration.members) > 1

    def record_commits(self, node):
        if node.committed.index > self.committed.index:
            for configuration in node.committed_configurations(self.committed.index):
                if configuration is not self.configuration:
                    self.dropped |= _incarnations(self.configuration) - _incarnations(configuration)
                    self.configuration = configuration
                    self.has_grown |= len(configuration.members) > 1
            self.committed = node.committed

    def new_key(self):
        return f"k{next(self._numbers)}"

    def requirement(self):
        """Return what `missing` needs for a read that begins now."""
        return self._histories, len(self.keys)

    def missing(self, keys, requirement):
        """Return the keys that a read lacks, or None if it began in an earlier history."""
        history, number = requirement
        return [key for key in list(self.keys)[:number] if key not in keys] if history == self._histories else None

    def is_ours(self, directory):
        """Return whether `directory` has data of this cluster. A new member may not have applied the founding id yet."""
        if self.identity is None:
            return False
        if directory.identity:
            return directory.identity == self.identity
        return directory.incarnation in _incarnations(self.configuration)

    def lists(self, host):
        """Return whether the committed configuration lists this very directory."""
        return self.identity is not None and is_listed(self.configuration, host)


def _incarnations(configuration):
    return {member.incarnation for member in configuration.members} - {0}


def member_named(configuration, name):
    return next((member for member in configuration.members if member.id == name), None)


def is_listed(configuration, host):
    member = member_named(configuration, host.name)
    return bool(member and member.incarnation and member.incarnation == host.directory.incarnation)


def voters_of(configuration):
    return {*configuration.voters, *configuration.outgoing}


def has_quorum(configuration, hosts):
    """Return whether the directories of `hosts` are a majority of the voters, before and after a change in progress."""
    names = {host.name for host in hosts if is_listed(configuration, host)}
    halves = ((configuration.voters, names), (configuration.outgoing, names.difference(configuration.replaced)))
    return all(2 * len(present.intersection(voters)) > len(voters) for voters, present in halves if voters)
