"""Mutants that the server's simulation finds. The first four were faults of 0.10.0 and 0.11.0."""

import functools
import os
import re
import subprocess
import sys
from dataclasses import dataclass

from msgspec.structs import replace

from raftkv.codec import meeting
from raftkv.membership.join import JoinProtocol
from raftkv.raft.node import Raft
from raftkv.raft.old_copy import OldCopy
from raftkv.recovery import force_new_cluster, old_copy
from raftkv.recovery.old_copy import OldCopyGuard
from raftkv.router import connection
from raftkv.router.consistency import Freshness, Level
from raftkv.server import peer_link, peer_transport, server, topology
from raftkv.server.startup import data_directory, founding, restore_guard
from raftkv.storage import start_record
from tests.automation import rules
from tests.mutants.mutant import Finding, Simulations
from tests.mutants.registry import plant
from tests.mutants.selection import ROOT

_VARIABLE = "SERVER_SIM_MUTANT"
_MAX_SEEDS = 30
_SECOND_CLUSTER = "founds a second cluster"


@dataclass(frozen=True)
class SimulatedServers(Simulations):
    """A detector that runs a scenario, and expects a failure which matches `pattern`. The seeds choose the delays."""

    name: str = "simulated servers"
    scenario: str = ""
    pattern: str = ""

    @property
    def key(self):
        return self.name, self.scenario

    def find(self, max_examples):
        until = f": ({'|'.join(self.rules)}): .*({self.pattern})"
        return self._search(min(max_examples, _MAX_SEEDS), until, "--mutant", os.environ[_VARIABLE])

    def find_in_product(self):
        return self._search(1, ".")

    def _search(self, seeds, until, *options):
        words = ["--jobs", "1", "--script", self.scenario, "--seeds", str(seeds), "--until", until, *options]
        done = subprocess.run(
            [sys.executable, "-m", "tests.server_sim", *words], cwd=ROOT, capture_output=True, text=True, check=False
        )
        assert "seeds passed" in done.stdout, done.stderr
        for failure in re.finditer(r"^seed (\d+): ([\w-]+): (.*)", done.stdout, re.MULTILINE):
            if re.search(until, failure[0]):
                return Finding(failure[2], int(failure[1]), failure[3])
        return None


def plant_in_servers(rule, scenario, *, finds=rules.SPARES_MAJORITY, pattern=""):
    """Like `plant`. The simulation runs in a process of its own, which plants the mutant again."""

    def register(mutate):
        @functools.wraps(mutate)
        def everywhere(patch):
            patch.setenv(_VARIABLE, f"{__name__}:{mutate.__name__}")
            mutate(patch)

        return plant(rule, by=SimulatedServers((finds,), scenario=scenario, pattern=pattern))(everywhere)

    return register


def _dial_dormant_members_every_two_seconds(patch):
    longest_pause_s = peer_link.Link._longest_pause_s

    def seldom(link, dial_s):
        is_initial = link.hello is not None and link.hello.is_initial_member
        backs_off = link._network.may_back_off(link.node) and link.incoming is None and not is_initial
        return 2.0 if backs_off else longest_pause_s(link, dial_s)

    patch.setattr(peer_link.Link, "_longest_pause_s", seldom)


@plant_in_servers("founder-is-dialed", "dead-standby-returns-empty", pattern=_SECOND_CLUSTER)
def a_wiped_standby_is_dialed_too_late(patch):
    """A stopped standby is dialed less often than an empty node listens, so it can found a second cluster."""
    _dial_dormant_members_every_two_seconds(patch)


@plant_in_servers("restore-asks", "backup-is-restored-on-a-dead-standby", pattern="serves a restored backup")
def a_backup_on_a_standbys_machine_is_dialed_too_late(patch):
    """A stopped standby is dialed less often than a restored backup listens, so that serves beside the original."""
    _dial_dormant_members_every_two_seconds(patch)


@plant_in_servers("old-copy-sole-voter", "copy-of-a-sole-voter-meets-a-later-voter", pattern="without committed")
def a_copy_of_the_only_voter_stops_newer_voters(patch):
    """It elects itself at once, instead of waiting to hear whether voters were added since the copy was made."""
    listening_ticks = Raft.listening_ticks.fget
    patch.setattr(Raft, "listening_ticks", property(lambda raft: len(raft.view.voting) != 1 and listening_ticks(raft)))


@plant_in_servers("old-copy-sole-voter", "copy-of-a-sole-voter-meets-a-later-voter", pattern="without committed")
def a_copy_of_the_only_voter_serves_beside_a_later_voter(patch):
    """It polls only the nodes whose reports it accepts, and so none that was added since the copy was made."""
    met, heard = OldCopyGuard.met, OldCopyGuard.heard

    def heard_and_met(guard, node, report):
        heard(guard, node, report)
        if report is not None:
            met(guard, node)

    patch.setattr(OldCopyGuard, "met", lambda guard, node: None)
    patch.setattr(OldCopyGuard, "heard", heard_and_met)


@plant_in_servers("no-second-cluster", "vanished-founder-returns-empty", pattern=_SECOND_CLUSTER)
def a_founder_does_not_outlast_a_dial_that_times_out(patch):
    """Off loopback, an empty founder listens for 0.5 s, although a dial to a machine that was off can take longer."""
    patch.setattr(founding, "NETWORK_LISTEN_SECONDS", 0.5)


@plant_in_servers("no-second-cluster", "stopped-founder-starts-again", pattern=_SECOND_CLUSTER)
def a_restarted_founder_forgets_that_it_was_contested(patch):
    """A founder that a member has stopped serves again as soon as a supervisor restarts it."""
    patch.setattr(founding.FounderGuard, "contested", lambda guard, reason: founding.InvalidSettings(reason))


@plant_in_servers("founder-is-dialed", "vanished-founder-still-seems-connected", pattern=_SECOND_CLUSTER)
def a_dead_connection_hides_a_wiped_founder(patch):
    """While a vanished member still seems connected, the others break off the handshake with its empty successor."""
    objection = peer_transport.PeerNetwork.objection

    def early(network, hello):
        link = network._links.get(hello.node)
        return objection(network, hello) or (link and link.objection(hello))

    patch.setattr(peer_transport.PeerNetwork, "objection", early)


@plant_in_servers("founder-is-dialed", "moved-founder-returns-empty", pattern=_SECOND_CLUSTER)
def a_moved_founder_is_dialed_at_its_first_address(patch):
    """A node without a leader returns to the address through which it joined, although that member has moved."""
    tick = JoinProtocol.tick

    def keeping_contacts(protocol, now_ms):
        contacts = dict(protocol.contacts)
        tick(protocol, now_ms)
        protocol.contacts = contacts

    patch.setattr(JoinProtocol, "tick", keeping_contacts)


@plant_in_servers("restore-asks", "refused-backup-starts-alone", pattern="had refused to serve before")
def a_restored_backup_forgets_its_refusal(patch):
    """A restored node that has met the original cluster serves at a later start."""
    patch.setattr(data_directory, "check_not_refused", lambda settings, disk, identity: None)
    patch.setattr(restore_guard, "store_mark", lambda disk, path, cluster_id, text: None)


@plant_in_servers(rules.SPARES_MAJORITY, "backup-is-restored-on-a-dead-standby", pattern="serves a restored backup")
def a_restored_backup_ignores_the_original(patch):
    """A node that was restored from a backup serves, although a member of the original cluster has dialed it."""
    patch.setattr(restore_guard, "conflict_with", lambda own, original, phase, peers: None)


@plant_in_servers(rules.KEEPS_RUNNING, "newcomer-lists-a-founder", finds=rules.KEEPS_RUNNING)
def empty_newcomers_stop_a_founder(patch):
    """A founder takes every node that dials it for one with data."""
    patch.setattr(topology, "meet", lambda own, peer, stance: meeting.meet(own, replace(peer, entries=1), stance))


@plant_in_servers(rules.STAYS_OUT, "wiped-node-is-removed", finds=rules.STAYS_OUT)
def a_wiped_node_outlasts_its_removal(patch):
    """Neither a wiped node nor the leader remembers that it waited to replace the member that was removed."""
    decide = JoinProtocol._decide

    def forgetful(protocol, node, announce):
        protocol._successors.clear()
        return decide(protocol, node, replace(announce, member=False))

    patch.setattr(JoinProtocol, "_decide", forgetful)


@plant_in_servers("old-copy-mark", "copy-restarts-before-it-has-caught-up", finds=rules.MARKS_COPY)
def a_restart_clears_the_mark_of_an_old_copy(patch):
    """A copy that is restarted before it has caught up votes like any other node."""
    load_history = old_copy.load_history

    def unmarked(disk):
        history, evidence = load_history(disk)
        return replace(history, mark=None), evidence

    patch.setattr(old_copy, "load_history", unmarked)


@plant_in_servers(rules.RECOVERS, "copy-is-put-back", finds=rules.RECOVERS)
def an_old_copy_never_counts_again(patch):
    """A node that was put back from a copy stays marked, although a leader has caught it up."""
    patch.setattr(OldCopy, "is_term_current", lambda restored: False)


@plant_in_servers("read-waits-for-apply", "follower-restarts", finds=rules.FRESH_READS)
def a_restarted_node_reads_its_old_state(patch):
    """A connection's reads are local unless it asks for more."""
    patch.setattr(connection, "LINEARIZABLE", Freshness(Level.LOCAL))


@plant_in_servers("founder-is-dialed", "standby-stays-down", finds=rules.LISTENS)
def a_stopped_standby_is_dialed_too_seldom(patch):
    """A stopped standby is dialed less often than an empty node listens, although it never returns."""
    _dial_dormant_members_every_two_seconds(patch)


@plant_in_servers("wiped-node", "voter-returns-empty", finds=rules.KEEPS_DATA)
def a_wiped_voter_keeps_its_incarnation(patch):
    """The incarnation follows from the name, so a node that has lost its data votes like its predecessor."""
    new_identity = data_directory.new_identity

    def by_name(settings, contact):
        return replace(new_identity(settings, contact), incarnation=int.from_bytes(settings.name.encode()))

    patch.setattr(data_directory, "new_identity", by_name)


@plant_in_servers("no-second-cluster", "second-founder-is-reached", finds=rules.RIVAL_STOPS)
def a_second_founder_never_stops(patch):
    """A founder that has begun a second cluster goes on serving when a member of the first one dials it."""
    patch.setattr(topology.Topology, "_refuse", lambda topology, conflict: None)


@plant_in_servers("no-second-cluster", "initial-members-return-empty", pattern=_SECOND_CLUSTER)
def empty_initial_members_ignore_a_later_members_data(patch):
    """They take only each other's data for a sign that their cluster exists."""
    on_health = JoinProtocol.on_health

    def only_of_members(protocol, sender, health):
        is_known = protocol._replica.raft.view.member(sender) is not None
        on_health(protocol, sender, health if is_known else replace(health, committed=0))

    patch.setattr(JoinProtocol, "on_health", only_of_members)


@plant_in_servers("old-copy-mark", "peer-remembers-a-snapshots-later-start", finds=rules.MARKS_COPY)
def a_snapshot_ignores_its_peers_memory(patch):
    """A snapshot that was started without `restored` votes, although a peer remembers a later start of it."""
    patch.setattr(OldCopyGuard, "_compare", lambda guard, node, memory: None)


@plant_in_servers("founder-is-dialed", "founder-stays-down", finds=rules.LISTENS)
def a_stopped_voter_is_expected_to_dial_first(patch):
    """The pause between dials grows for any peer without an incoming connection, but an empty founder dials nobody."""
    longest_pause_s = peer_link.Link._longest_pause_s

    def growing(link, dial_s):
        return peer_link.SILENCE_SECONDS if link.incoming is None else longest_pause_s(link, dial_s)

    patch.setattr(peer_link.Link, "_longest_pause_s", growing)


@plant_in_servers("no-second-cluster", "founder-with-existing-returns-empty", pattern="say that the cluster exists")
def a_sole_founder_ignores_existing(patch):
    """An empty node whose `cluster` names only itself founds a cluster, although its settings say that one exists."""
    find_member_with_data = data_directory.find_member_with_data

    async def only_with_others(settings, *arguments):
        return await find_member_with_data(settings, *arguments) if len(settings.cluster) > 1 else None

    patch.setattr(data_directory, "find_member_with_data", only_with_others)


@plant_in_servers("old-copy-sole-voter", "snapshot-of-a-founder-meets-a-later-voter", pattern="has listened for only")
def a_founders_snapshot_does_not_listen(patch):
    """A founder listens only if its files show that they are a copy, and not for the setting `restored`."""

    def by_files(guard):
        history, evidence = founding.load_history(guard._disk)
        return evidence is not None or history.mark is not None

    patch.setattr(founding.FounderGuard, "_may_be_old_copy", by_files)


@plant_in_servers("old-copy-sole-voter", "copy-of-a-served-backup-meets-a-later-voter", pattern="has listened for only")
def a_copy_of_a_served_backup_does_not_listen(patch):
    """A restored node that has served before starts at once, even if its directory is an old copy."""
    consult_peers = server.Server._consult_peers

    async def hurried(node, directory, io):
        raft = io.node.replica.raft
        if raft.last_index == raft.log.begin.index:
            return await consult_peers(node, directory, io)
        await io.topology.restore.consult([], 0, node._stop)
        return True

    patch.setattr(server.Server, "_consult_peers", hurried)


@plant_in_servers("no-second-cluster", "later-member-leaves-empty-initial-members", pattern="which has the data")
def empty_initial_members_forget_a_member_that_has_stopped(patch):
    """They wait only while a node with data is connected, although it may return."""
    peer_lost = JoinProtocol.peer_lost

    def like_a_reader(protocol, node, now_ms):
        peer_lost(protocol, node, now_ms)
        if holder := protocol.holders.get(node):
            holder.reader = True

    patch.setattr(JoinProtocol, "peer_lost", like_a_reader)


@plant_in_servers("old-copy-vote", "copy-meets-an-empty-voter", pattern="could not answer")
def an_empty_node_answers_a_copy_for_its_predecessor(patch):
    """An old copy takes the answer of a voter that has lost its data for that of the voter."""
    observe = OldCopy.observe

    def by_name(restored, message):
        member = restored._raft.view.member(message.sender)
        observe(restored, replace(message, incarnation=member.incarnation) if member else message)

    patch.setattr(OldCopy, "observe", by_name)


@plant_in_servers("old-copy-mark", "copy-of-a-stopped-node-is-put-back", finds=rules.MARKS_COPY)
def a_copy_of_a_stopped_node_is_trusted(patch):
    """After a graceful shutdown, a stamp with another inode is taken for one whose owner has changed."""
    was_copied = start_record.was_copied

    def only_after_a_crash(disk, history):
        return was_copied(disk, history) and not (history.stopped and history.fingerprint.inode)

    patch.setattr(start_record, "was_copied", only_after_a_crash)


@plant_in_servers("old-copy-mark", "waiting-copy-is-stopped-gracefully", finds=rules.MARKS_COPY)
def a_graceful_shutdown_clears_the_mark_of_an_old_copy(patch):
    """A copy that is stopped before it has caught up votes like any other node at its next start."""
    store_history = old_copy.store_history

    def unmarked(disk, history):
        store_history(disk, replace(history, mark=None) if history.stopped else history)

    patch.setattr(old_copy, "store_history", unmarked)


@plant_in_servers("no-second-cluster", "restored-cluster-is-recovered-beside-its-leader", finds=rules.RIVAL_STOPS)
def a_recovered_epoch_spares_the_former_leader(patch):
    """Like a restore, `recover` makes an epoch that does not stop the former one while that has a leader."""
    replace_identity = force_new_cluster.replace_identity

    def sparing(disk, identity):
        return replace_identity(disk, replace(identity, spares_leader=True))

    patch.setattr(force_new_cluster, "replace_identity", sparing)
