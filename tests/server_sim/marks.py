"""Checks that an old copy is marked until it has caught up, whether or not it would lose a write in this run.

A copy of files, and a snapshot that is started with `restored`, must be marked at once. Any other snapshot must be marked
once a peer connects that remembers its later state. What a peer must remember follows from how long the two were
connected, and is never read from the peer.
"""

from tests.server_sim.ledger import is_listed
from tests.server_sim.witnesses import has_link
from tests.server_sim.world.scheduler import SCHEDULER

LATER_START, LONGER_LOG = "a later start", "a longer log"
LEARN_S = 1.0
"""After a connection of this length, each of two members knows the other's start and log."""
SAVE_S = 5.5
"""A peer that crashes may forget this much of the other logs."""
NOTICE_S = 0.4
"""After a connection of this length, a snapshot has heard what the peer remembers."""
WRITE_S = 0.1
RETRANSMISSION_S = 5


class Marks:
    def __init__(self, fleet):
        self._fleet = fleet
        self._learning = {}
        """By a process, a copy and a kind of evidence: since when the process has been hearing that evidence."""

    def check(self, members):
        """Return what is wrong with one of these running members, or None."""
        self._learn(members)
        for host in members:
            directory = host.directory
            if not (directory.is_old or directory.source):
                continue
            if host.node.is_marked:
                if SCHEDULER.now_s > host.process.marked_s + WRITE_S:
                    directory.blind_excuse = ""
            elif fault := missing_mark(host):
                return fault
            elif directory.source and (proof := _proof(host, members)):
                return f"{host.name} was put back from a snapshot and is not marked, although {proof}"
        return None

    def _learn(self, members):
        now_s, before, self._learning = SCHEDULER.now_s, self._learning, {}
        for copy in self._fleet.copies.values():
            owner = next((one for one in members if one.directory.incarnation == copy.directory.incarnation), None)
            kind = owner and _evidence(owner, copy)
            for peer in members:
                if kind and peer.directory.remembers.get(copy) not in (kind, LATER_START) and _talks(peer, owner, 0):
                    key = peer.process, copy, kind
                    self._learning[key] = before.get(key, now_s)
                    if now_s >= self._learning[key] + LEARN_S:
                        peer.process.unsaved.setdefault((copy, kind), now_s + SAVE_S * (kind == LONGER_LOG))
        for peer in members:
            _save_and_forget(peer)


def missing_mark(host):
    """Return a fault if `host` is not marked, although it needs no peer to know that it is an old copy."""
    directory, node = host.directory, host.node
    if not (node.is_marked or directory.blind_excuse) and node.persisted < directory.owed:
        return f"{host.name} was put back from a copy and has not caught up, but is not marked"
    return None


def _evidence(owner, copy):
    if owner.directory.source is copy or not copy.directory.last.index:
        return None
    if owner.process.started_s > copy.taken_s:
        return LATER_START
    return LONGER_LOG if owner.directory.kept.index > copy.directory.end_index else None


def _save_and_forget(peer):
    """A node saves at intervals, and when a connection breaks. It forgets a node that is no longer a member."""
    process, remembers, now_s = peer.process, peer.directory.remembers, SCHEDULER.now_s
    for (copy, kind), due_s in list(process.unsaved.items()):
        if now_s >= due_s:
            del process.unsaved[copy, kind]
            remembers[copy] = remembers.get(copy) if remembers.get(copy) == LATER_START else kind
        elif copy.owner not in process.peers:
            process.unsaved[copy, kind] = min(due_s, now_s + WRITE_S)
    if remembers or process.unsaved:
        known = {member.incarnation for member in peer.directory.configuration.members}
        peer.directory.remembers = {one: kind for one, kind in remembers.items() if one.directory.incarnation in known}
        process.unsaved = {
            key: due_s for key, due_s in process.unsaved.items() if key[0].directory.incarnation in known
        }


def _proof(host, members):
    copy = host.directory.source
    for peer in members:
        kinds = {peer.directory.remembers.get(copy), *(kind for one, kind in peer.process.unsaved if one is copy)}
        if host.directory.end_index > copy.directory.end_index:  # a leader may have been quicker than the report
            kinds.discard(LONGER_LOG)
        if (kinds := sorted(kinds - {None})) and _talks(peer, host, NOTICE_S):
            return f"{peer.name} is connected, and must remember {kinds[0]}"
    return None


def _talks(one, other, seconds):
    """Return whether the two list each other, and have been connected for `seconds` over a working link."""
    now_s, faulty_s = SCHEDULER.now_s, max(one.machine.faulty_s, other.machine.faulty_s)
    for host, peer in ((one, other), (other, one)):
        since_s = host.process.peers.get(peer.name, now_s + 1)
        if since_s <= faulty_s:  # the connection may wait for a retransmission
            since_s = faulty_s + RETRANSMISSION_S
        is_known = host.node.is_running and is_listed(host.directory.configuration, peer)
        if not is_known or since_s < peer.process.started_s or now_s < since_s + seconds:
            return False
    return has_link(one, other)
