"""What the operator's cluster has committed and acknowledged, as read from the nodes' memory and the clients' replies."""

from itertools import count

from tests.server_sim.internals import Position


class Ledger:
    """The record of one history. The operator begins another when it creates, recovers or takes back the cluster."""

    def __init__(self):
        self._numbers, self._histories = count(1), 0
        self._initial_members = {}
        self.recovered = set()
        """The identities of the clusters from which `raftkv recover` has made this one."""
        self.begin()

    def begin(self, keys=()):
        """Begin a history that must have the `keys`. Nothing is checked until `adopt` names its cluster."""
        self._histories += 1
        self.identity, self.configuration, self.committed = None, None, Position()
        self._terms = {}
        """The term of each committed index that was seen."""
        self.keys = dict.fromkeys(keys, Position())
        """The keys that were acknowledged or read, in that order, each with a position at which it was committed."""
        self.has_grown = False
        """Whether the cluster has ever had a second member."""
        self.dropped = set()
        """The incarnations that a committed change has ever removed or replaced."""
        self.banned = {}
        """The names of the incarnations that `raftkv member remove` has removed, and that no command has admitted since."""
        self.unnoticed = set()
        """Those among them that waited to replace a member, of which a new leader may not have heard yet."""
        self.admitted = []
        """The directories for which `raftkv member replace` was run."""
        self.leaders = {}
        """The process that was first elected in each term."""
        self.elected_s = 0.0
        """The time of the last election."""
        self.blind_votes = {}
        """By term and candidate, if any: an old copy that counted, its excuse, and its last committed entry."""

    def adopt(self, host):
        self.identity, self.configuration = host.directory.identity, host.node.configuration
        self.committed = host.node.committed
        self.keys = dict.fromkeys(self.keys, self.committed)
        self.has_grown |= len(self.configuration.members) > 1
        self._initial_members.setdefault(self.identity[1], host.process.settings.get("cluster"))

    @property
    def initial_members(self):
        """The setting `cluster` with which the cluster was created."""
        return self._initial_members[self.identity[1]]

    def agrees_with(self, node):
        """Return whether the committed entries of `node` and those of the ledger can be of one log."""
        term, index = node.committed
        return node.holds(self.committed) if index >= self.committed.index else self._terms.get(index, term) == term

    def record_commits(self, node):
        """Return the name and incarnation of each member that has taken the place of another one of its name."""
        successors = []
        for position, configuration in node.committed_after(self.committed.index):
            if configuration is not self.configuration:
                if position.index == self.committed.index + 1:
                    successors += _successors(self.configuration, configuration)
                self.dropped |= _incarnations(self.configuration) - _incarnations(configuration)
                self.configuration = configuration
                self.has_grown |= len(configuration.members) > 1
            self.committed, self._terms[position.index] = position, position.term
        return successors

    def keys_up_to(self, position):
        return [key for key, committed in self.keys.items() if committed <= position]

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
        """Return whether `directory` has data of this cluster. A new member may not have applied the unique id yet."""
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


def _successors(before, after):
    earlier = {member.id: member.incarnation for member in before.members if member.incarnation}
    return [(one.id, one.incarnation) for one in after.members if earlier.get(one.id) not in (None, one.incarnation)]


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
