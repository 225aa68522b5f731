"""Mutants that the server's simulation finds."""

import functools
import os
import re
import subprocess
import sys
from dataclasses import dataclass

from msgspec.structs import replace

from raftkv.admin import bootstrap
from raftkv.backup.full import unpack as restoring
from raftkv.errors import InvalidSettings
from raftkv.node import assembly
from raftkv.node.membership import initial_members
from raftkv.node.membership.join import JoinProtocol
from raftkv.node.repair import old_copy
from raftkv.node.repair.old_copy import OldCopyGuard
from raftkv.node.router import connection
from raftkv.node.router.consistency import Freshness, Level
from raftkv.raft.node import Raft
from raftkv.raft.old_copy import OldCopy
from raftkv.server import server, topology, wiring
from raftkv.server.backup.move import BackupMove
from raftkv.server.backup.service import BackupService
from raftkv.server.config.settings import Address
from raftkv.server.peers import peer_transport
from raftkv.server.startup import creation, data_directory, decision, existing_cluster, join, restore_guard
from raftkv.storage import start_record
from raftkv_cli.commands import bootstrap as bootstrap_command
from tests.automation import rules
from tests.mutants.mutant import Finding, Simulations
from tests.mutants.registry import plant
from tests.mutants.selection import ROOT

MUTANT_VARIABLE = "SERVER_SIM_MUTANT"
_MAX_SEEDS = 30
_SECOND_CLUSTER = "creates a second cluster"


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
        return self._search(min(max_examples, _MAX_SEEDS), until, "--mutant", os.environ[MUTANT_VARIABLE])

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
            patch.setenv(MUTANT_VARIABLE, f"{mutate.__module__}:{mutate.__name__}")
            mutate(patch)

        return plant(rule, by=SimulatedServers((finds,), scenario=scenario, pattern=pattern))(everywhere)

    return register


@plant_in_servers("existing-cluster", "servers-return-empty", pattern="say that the cluster exists")
def servers_create_a_cluster_without_bootstrap(patch):
    """Empty servers create their cluster as soon as none of them finds a member with data."""
    _create_unasked(patch, lambda facts: facts.answers and facts.settings.cluster)


def _create_unasked(patch, members_for):
    """Let a node that would wait create a cluster of the members that `members_for` returns, if any."""
    use_answers = decision._use_answers

    def creating(facts):
        step = use_answers(facts)
        members = step.action is decision.Action.WAIT and members_for(facts)
        return decision._create(facts, members) if members else step

    patch.setattr(decision, "_use_answers", creating)


@plant_in_servers("existing-cluster", "contact-restarts-as-it-is-asked", pattern="say that the cluster exists")
def a_failed_inquiry_means_that_there_is_no_cluster(patch):
    """An empty node creates a cluster of its own if its contact refuses the connection."""

    def alone(facts):
        has_failed = any(isinstance(answer, OSError) for answer in (facts.answers or {}).values())
        return has_failed and facts.settings.join and {facts.settings.name: facts.settings.peer_address}

    _create_unasked(patch, alone)


@plant_in_servers("existing-cluster", "service shake", pattern="without `raftkv bootstrap`")
def a_count_of_empty_nodes_creates_a_cluster(patch):
    """Instances create a cluster once their name lists `voters` of them, as it does after they have lost their volumes."""

    def counted(facts):
        others = {f"i{number}": Address.of(where) for number, where in enumerate(facts.answers, 10)}
        return len(others) + 1 == facts.settings.voters and others | {facts.settings.name: facts.settings.peer}

    _create_unasked(patch, counted)


@plant_in_servers("newcomer-port", "service newcomer_stalls", finds=rules.RECOVERS, pattern="without data")
def a_newcomer_opens_its_client_port_at_once(patch):
    """Programs that dial the service's name stop at a node that cannot serve them."""
    patch.setattr(server, "is_newcomer", lambda identity, raft: False)


@plant_in_servers("existing-cluster", "service outage", pattern="after `raftkv bootstrap`")
def bootstrap_overlooks_the_silent_addresses_of_a_name(patch):
    """Newcomers create a cluster beside members that they cannot reach."""
    patch.setattr(existing_cluster, "is_unknown_name", lambda answer: True)


@plant_in_servers("existing-cluster", "service hidden_outage", pattern="after `raftkv bootstrap`")
def bootstrap_by_name_keeps_its_permission(patch):
    """The file `unfounded` stays, so the install script creates another cluster from newcomers."""
    patch.setattr(bootstrap_command, "_delete", lambda marker: None)


@plant_in_servers(rules.RECOVERS, "service move_all", finds=rules.RECOVERS, pattern="through their name")
def a_member_asks_only_the_first_address_of_a_name(patch):
    """That is its own, so members whose addresses have all changed never meet."""

    async def first(settings, contact, **options):
        return await join.ask_all(settings, settings.peer_address, **options)

    patch.setattr(topology, "ask_all", first)


@plant_in_servers(rules.RECOVERS, "service contact_vanishes", finds=rules.RECOVERS, pattern="asks only once")
def a_newcomer_depends_on_its_first_contact(patch):
    """It waits forever for a member that has been replaced."""
    patch.setattr(topology.Topology, "find_moved_members", lambda own, node, contacts, is_joining: None)


@plant_in_servers("existing-cluster", "install-script-runs-again", pattern="after `raftkv bootstrap`")
def bootstrap_does_not_wait_for_every_node(patch):
    """A node that does not answer counts as empty, although it may have the data."""
    patch.setattr(bootstrap, "_silent", lambda answers: "")


@plant_in_servers("existing-cluster", "install-script-runs-again", pattern="after `raftkv bootstrap`")
def an_inquiry_releases_a_waiting_node(patch):
    """The question whether a node is empty already lets it create the cluster."""
    veto = existing_cluster.ClusterSearch.veto

    def releasing(host, caller):
        if caller.node == existing_cluster.OBSERVER:
            host._facts.release = host._settings.cluster
        return veto(host, caller)

    patch.setattr(existing_cluster.ClusterSearch, "veto", releasing)


@plant_in_servers("existing-cluster", "install-script-meets-a-node-that-is-cut-off", pattern="after `raftkv bootstrap`")
def bootstrap_overlooks_data_without_a_leader(patch):
    """A node that has the data counts as empty while it knows no leader."""
    holders = bootstrap._holders
    patch.setattr(bootstrap, "_holders", lambda answers: holders(answers) if bootstrap._has_leader(answers) else [])


@plant_in_servers("restore-asks", "backup-meets-leaderless-voters", pattern="as a running majority")
def dead_standbys_outweigh_the_voters(patch):
    """A restored node takes a majority of the voters for a minority of the members, and stops them."""
    may_elect = restore_guard._may_elect
    patch.setattr(
        restore_guard,
        "_may_elect",
        lambda peer, peers: may_elect(replace(peer, origin=replace(peer.origin, voters=0)), peers),
    )


@plant_in_servers("restore-asks", "backup-of-an-earlier-cluster-is-dialed", pattern="serves a restored backup")
def a_restored_node_ignores_callers_of_another_cluster(patch):
    """It serves beside a cluster that has a leader, and counts it as a member."""
    veto = restore_guard.RestoreGuard.veto

    def only_its_own(guard, caller):
        return veto(guard, caller) if caller.first_cluster_id == guard._identity.first_cluster_id else None

    patch.setattr(restore_guard.RestoreGuard, "veto", only_its_own)


@plant_in_servers("existing-cluster", "empty-joiners-meet-an-initial-member", pattern="say that the cluster exists")
def an_empty_joiner_votes_for_an_initial_member(patch):
    """Its own settings say that the cluster exists, but the node through which it joined has lost its data."""

    def only_peers_count(protocol):
        protocol._replica.raft.cluster_exists = bool(protocol.holders)

    patch.setattr(JoinProtocol, "_note_existence", only_peers_count)


@plant_in_servers("old-copy-quorum", "copy-misses-a-voter", finds=rules.MARKS_COPY, pattern="without an answer")
def a_copy_counts_once_a_majority_has_answered(patch):
    """It does not wait for the last voter, which may know a later term."""
    patch.setattr(OldCopy, "is_term_current", lambda copy: 2 * len(copy.silent()) < len(copy._raft.view.voting))


@plant_in_servers("initial-members", "first-node-returns-empty-while-a-later-voter-is-down", pattern="on its disk")
def a_disk_joins_outside_the_initial_members(patch):
    """The leader counts only the votes of unlisted nodes."""
    left_behind = initial_members.left_behind
    patch.setattr(
        initial_members, "left_behind", lambda listed, configuration, disks: left_behind(listed, configuration, ())
    )


@plant_in_servers("initial-members", "first-node-is-cut-off-from-ephemeral-voters", pattern="are a majority")
def ephemeral_nodes_outvote_the_initial_members(patch):
    """The leader counts only the disks of unlisted nodes."""
    patch.setattr(initial_members, "left_behind", lambda listed, configuration, disks: set(disks) - set(listed))


@plant_in_servers(rules.RECOVERS, "ephemeral-first-node-is-joined", finds=rules.RECOVERS, pattern="is ephemeral")
def an_ephemeral_first_node_binds_its_cluster(patch):
    """It states its list, although it needs those settings at every start."""
    for module in (server, wiring):
        patch.setattr(module, "initial_members_of", creation._creation_list)


@plant_in_servers(rules.KEEPS_RUNNING, "first-node-restarts-with-outgrown-settings", finds=rules.KEEPS_RUNNING)
def outgrown_settings_stop_a_node_with_data(patch):
    """It refuses to start, which protects nothing."""
    outgrown = assembly.NodeAssembly.outgrown

    def refusing(node):
        if reason := outgrown(node):
            raise InvalidSettings(reason)
        return ""

    patch.setattr(assembly.NodeAssembly, "outgrown", refusing)


@plant_in_servers("old-copy-sole-voter", "copy-of-a-sole-voter-starts-alone", pattern="let the cluster grow")
def a_copy_of_the_only_voter_leads_whatever_its_settings(patch):
    """It elects itself, although voters may have been added since the copy was made."""
    patch.setattr(OldCopy, "_may_have_grown", False)


@plant_in_servers("old-copy-mark", "trust-code-works-again", finds=rules.MARKS_COPY, pattern="an earlier start")
def restored_keeps_an_earlier_alarm(patch):
    """A snapshot from a wait is trusted with the code of that wait."""
    open_guard = OldCopyGuard.open

    def keeping(guard, *, restored=False, trust_copy=None):
        has_mark = old_copy.load_history(guard._disk)[0].mark is not None
        open_guard(guard, restored=restored and not has_mark, trust_copy=trust_copy)

    patch.setattr(OldCopyGuard, "open", keeping)


def _lead_at_once(patch):
    listening_ticks = Raft.listening_ticks.fget
    patch.setattr(Raft, "listening_ticks", property(lambda raft: len(raft.view.voting) != 1 and listening_ticks(raft)))


@plant_in_servers("no-second-cluster", "vanished-first-node-returns-empty", pattern=_SECOND_CLUSTER)
def an_empty_first_node_does_not_listen(patch):
    """It creates a cluster at once, although it may have got its first settings back."""
    _lead_at_once(patch)


@plant_in_servers("old-copy-sole-voter", "copy-of-a-sole-voter-meets-a-later-voter", pattern="without committed")
def a_first_nodes_copy_does_not_listen(patch):
    """It leads at once, although its first settings may have come back with it."""
    _lead_at_once(patch)


@plant_in_servers("no-second-cluster", "stopped-first-node-starts-again", pattern="had refused to serve before")
def a_stopped_first_node_forgets_its_refusal(patch):
    """A first node that a member has stopped serves again as soon as a supervisor restarts it."""
    patch.setattr(data_directory, "load_refusal", lambda disk, cluster_id: None)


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


@plant_in_servers("initial-member-is-dialed", "vanished-initial-member-still-seems-connected", pattern=_SECOND_CLUSTER)
def a_dead_connection_hides_a_wiped_initial_member(patch):
    """While a vanished member still seems connected, the others break off the handshake with its empty successor."""
    objection = peer_transport.PeerNetwork.objection

    def early(network, hello):
        link = network._links.get(hello.node)
        return objection(network, hello) or (link and link.objection(hello))

    patch.setattr(peer_transport.PeerNetwork, "objection", early)


@plant_in_servers("initial-member-is-dialed", "moved-first-node-returns-empty", pattern=_SECOND_CLUSTER)
def a_moved_first_node_is_dialed_at_its_first_address(patch):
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
    patch.setattr(data_directory, "load_refusal", lambda disk, cluster_id: None)
    patch.setattr(restore_guard, "store_mark", lambda disk, path, cluster_id, text: None)


@plant_in_servers(rules.SPARES_MAJORITY, "backup-is-restored-on-a-dead-voter", pattern="serves a restored backup")
def a_restored_backup_ignores_the_original(patch):
    """A node that was restored from a backup serves, although a member of the original cluster has dialed it."""
    patch.setattr(restore_guard, "conflict_with", lambda own, original, phase, peers: None)


@plant_in_servers(rules.KEEPS_RUNNING, "newcomer-lists-a-first-node", finds=rules.KEEPS_RUNNING)
def empty_newcomers_stop_a_first_node(patch):
    """A first node takes every node that dials it for one with data."""
    dialed = topology.Topology.dialed_by_other_cluster
    patch.setattr(
        topology.Topology, "dialed_by_other_cluster", lambda own, caller: dialed(own, replace(caller, entries=1))
    )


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


@plant_in_servers("wiped-node", "voter-returns-empty", finds=rules.KEEPS_DATA)
def a_wiped_voter_keeps_its_incarnation(patch):
    """The incarnation follows from the name, so a node that has lost its data votes like its predecessor."""
    new_identity = data_directory.new_identity

    def by_name(settings, *arguments):
        return replace(new_identity(settings, *arguments), incarnation=int.from_bytes(settings.name.encode()))

    patch.setattr(data_directory, "new_identity", by_name)


@plant_in_servers("no-second-cluster", "second-cluster-is-reached", finds=rules.RIVAL_STOPS)
def a_second_cluster_never_stops(patch):
    """A first node that has begun a second cluster goes on serving when a member of the first one dials it."""
    patch.setattr(topology.Topology, "_refuse", lambda topology, conflict: None)


@plant_in_servers("old-copy-mark", "peer-remembers-a-snapshots-later-start", finds=rules.MARKS_COPY)
def a_snapshot_ignores_its_peers_memory(patch):
    """A snapshot that was started without `restored` votes, although a peer remembers a later start of it."""
    patch.setattr(OldCopyGuard, "_compare", lambda guard, node, memory: None)


@plant_in_servers("no-second-cluster", "first-node-with-existing-returns-empty", pattern="say that the cluster exists")
def a_first_node_ignores_existing(patch):
    """An empty node whose `cluster` names only itself creates a cluster, although its settings say that one exists."""
    _create_unasked(patch, lambda facts: len(facts.settings.cluster or ()) == 1 and facts.settings.cluster)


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
    create_identity = restoring.create_identity

    def sparing(disk, identity):
        return create_identity(disk, replace(identity, spares_leader=True))

    patch.setattr(restoring, "create_identity", sparing)


_RESTORABLE, _MOVE_ENDS = "counted-write-is-restorable", "nodes-complete-the-move"


@plant_in_servers("backup-move", "operation backup-move-sharded none 0", finds=_RESTORABLE)
def writes_count_during_a_move(patch):
    """A wait succeeds at the new location, while a restore still accepts the old one."""
    patch.setattr(BackupService, "_doubt", lambda service: "")


@plant_in_servers("backup-move", "operation backup-move-sharded none 0", finds=_RESTORABLE)
def one_group_opens_the_new_location_for_all(patch):
    """A restore takes the stale log of a group that has not arrived."""
    patch.setattr(BackupMove, "_have_groups_arrived", lambda move, stored: True)


@plant_in_servers("backup-move", "operation backup-move-sharded kill 4", finds=_MOVE_ENDS)
def only_the_command_moves_the_other_groups(patch):
    """A command that is killed between two groups leaves the move unfinished."""
    patch.setattr(BackupMove, "join_home", lambda move, location: None)
