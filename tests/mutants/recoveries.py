"""Mutants of `raftkv recover` and `raftkv backup restore`."""

import functools
import tempfile
from pathlib import Path

from msgspec.structs import replace

from raftkv.admin.recovery import decision, operation
from raftkv.backup import restore
from raftkv.codec.operator_requests import Description
from raftkv.codec.recovery import Seen
from raftkv.kv.restore import highest_number
from raftkv.server.operator_requests import OperatorRequests
from raftkv.server.recovery import held, replacement, requests
from raftkv.server.recovery.record import Stage
from raftkv.server.recovery.survivor import SurvivorData
from raftkv.sim.env.disk import Survival
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant
from tests.mutants.server_sim import MUTANT_VARIABLE, SimulatedServers
from tests.recovery import test_decision, test_offline_recover, test_replacement
from tests.server import test_operator_requests
from tests.server_sim.disasters import history as rules


def in_disaster(rule, words):
    """Like `plant_in_servers`, for the script `disaster WORDS`."""

    def register(mutate):
        @functools.wraps(mutate)
        def everywhere(patch):
            patch.setenv(MUTANT_VARIABLE, f"{__name__}:{mutate.__name__}")
            mutate(patch)

        return plant(rule, by=SimulatedServers((rule,), scenario=f"disaster {words}"))(everywhere)

    return register


def in_directory(test):
    def check():
        with tempfile.TemporaryDirectory() as directory:
            test(Path(directory))

    check.__name__ = test.__name__
    return Checks((check,))


@plant("recovery-needs-secret", by=Checks((test_operator_requests.test_a_password_is_no_secret,)))
def a_password_suffices(patch):
    """A node without a secret serves any caller that has completed the handshake."""
    answer = OperatorRequests.answer
    patch.setattr(OperatorRequests, "answer", lambda self, data, has_secret: answer(self, data, has_secret=True))


@plant(rules.SPARES_CLUSTER, by=Checks((test_decision.test_a_leader_forbids_a_recovery,)))
def the_command_overlooks_a_leader(patch):
    """Only the data of the nodes counts."""
    check_nodes = decision.check_nodes

    def blind(survey, lost):
        answers = {name: replace(one, leader="") for name, one in survey.answers.items()}
        check_nodes(decision.Survey(answers, survey.silent), lost)

    patch.setattr(decision, "check_nodes", blind)


@in_disaster(rules.SPARES_CLUSTER, "leaderless none")
def the_command_overlooks_a_majority(patch):
    """A cluster without a leader is recovered, although a majority has its data."""
    patch.setattr(decision, "_electors", lambda holders: [])


@in_disaster(rules.SPARES_CLUSTER, "undeclared none")
def silent_voters_count_as_lost(patch):
    """Neither the command nor the first node demands --lost."""
    for module in ("raftkv.admin.recovery.decision", "raftkv.server.recovery.epoch"):
        patch.setattr(f"{module}.unfenced_voters", lambda configuration, reached: set())


@in_disaster(rules.SPARES_CLUSTER, "cut-off return")
def a_hold_trusts_the_survey(patch):
    """A node is held although it has found a leader since it was asked."""
    hold, describe = requests.RecoveryRequests._hold, requests.RecoveryRequests._description

    async def trusting(self, request):
        now = replace(describe(self), leader="")
        self._description = lambda: now
        try:
            return await hold(self, replace(request, seen=now.seen))
        finally:
            del self._description

    patch.setattr(requests.RecoveryRequests, "_hold", trusting)


@in_disaster(rules.ONE_EPOCH, "all rival")
def a_hold_replaces_one_that_was_not_seen(patch):
    """Two operators who reach different nodes both take the node that they share.

    The later one would still stop if the backup already showed the other's epoch, so that check is removed too.
    """
    patch.setattr("raftkv.server.recovery.epoch.unfenced_voters", lambda configuration, reached: set())
    hold = requests.RecoveryRequests._hold

    async def overwriting(self, request):
        return await hold(self, replace(request, seen=self._description().seen))

    patch.setattr(requests.RecoveryRequests, "_hold", overwriting)


@plant(rules.ONE_EPOCH, by=Checks((test_decision.test_the_silent_first_node_of_an_earlier_attempt_may_have_begun,)))
def earlier_attempts_are_ignored(patch):
    """A second epoch begins while the first node of an interrupted recovery is unreachable."""
    patch.setattr(decision.Survey, "holds", property(lambda self: {}))


@plant(
    rules.ONE_EPOCH,
    by=Checks((test_decision.test_the_first_node_of_an_earlier_attempt_is_held_and_released_before_the_others,)),
)
def nodes_are_held_in_any_order(patch):
    """The evidence of an earlier attempt is overwritten before its first node is stopped."""
    patch.setattr(decision, "hold_order", lambda survey, first: sorted(survey.answers))


@in_disaster(rules.KEEPS_WRITES, "unlisted none")
def an_unlisted_member_is_overlooked(patch):
    """The backup is used although a member that the operator has not listed runs with newer data."""

    async def nothing(*arguments):
        pass

    patch.setattr(held, "check_all_asked", nothing)


@in_disaster(rules.KEEPS_WRITES, "behind none")
def the_backup_is_not_compared(patch):
    """A survivor is used although the backup has newer writes."""

    async def nothing(*arguments):
        return []

    patch.setattr(operation, "read_backups", nothing)


@plant(
    rules.KEEPS_WRITES, by=Checks((test_decision.test_the_epoch_counts_before_the_term_and_the_term_before_the_index,))
)
def the_longest_log_is_chosen(patch):
    """The uncommitted entries of a deposed leader outweigh a later term."""
    patch.setattr(Description, "seen", property(lambda self: Seen(reach=self.holding.reach.index)))


@plant(
    rules.KEEPS_WRITES,
    by=in_directory(test_offline_recover.test_a_longer_log_of_another_history_does_not_hide_the_backup),
)
def the_offline_command_compares_only_indexes(patch):
    """A survivor with a long uncommitted tail seems to have all that the backup has."""
    patch.setattr(SurvivorData, "has_entry", lambda self, index, clock_ms: index <= self.stored.last.index)


@plant(
    "one-slot-owner",
    rules.KEEPS_WRITES,
    by=in_directory(test_offline_recover.test_a_group_that_is_sharded_only_in_the_unapplied_log_is_suspended),
)
def recovery_ignores_the_unapplied_log(patch):
    """The epoch begins from the survivor's state alone."""
    patch.setattr(SurvivorData, "load", lambda self, store, progress: None)


@in_disaster(rules.NUMBERS_RISE, "behind none")
def numbers_continue_from_the_source(patch):
    """The new epoch issues the numbers again that only the lost nodes knew."""
    patch.setattr(restore, "_first_index", lambda backup, store, now_us: highest_number(store) + 1)


@in_disaster(rules.KEEPS_DIRECTORY, "majority none")
def the_earlier_data_is_deleted(patch):
    """Every directory is taken for empty."""
    commit = held.commit_replacement
    patch.setattr(held, "commit_replacement", lambda disk, has_data: commit(disk, has_data=False))


@plant(
    rules.KEEPS_DIRECTORY,
    by=Checks(
        (
            functools.partial(
                test_replacement.test_a_node_starts_with_all_of_the_old_data_or_all_of_the_new, Survival.CLEAN
            ),
        )
    ),
)
def an_interrupted_exchange_is_deleted(patch):
    """A start discards a committed exchange, with the old files that it has taken."""
    finish = replacement.finish_replacement

    def discarding(disk):
        if disk.exists(".next/kept") and disk.list(".next/kept"):
            disk.remove_tree(".next")
        return finish(disk)

    patch.setattr(replacement, "finish_replacement", discarding)


@in_disaster(rules.COMPLETES, "majority none")
def a_hold_is_not_obeyed(patch):
    """A node that was held runs its former epoch again."""
    load = requests.load_record
    patch.setattr(requests, "load_record", lambda disk: (record := load(disk)) and replace(record, stage=Stage.ENTERED))


@in_disaster(rules.COMPLETES, "majority command-crash")
def an_interrupted_recovery_is_not_finished(patch):
    """The repeated command refuses, because the first node leads."""
    patch.setattr(decision, "unfinished", lambda survey, asked, now_ms: None)


@in_disaster(rules.STOPS_MAJORITY, "cut-off none")
def absent_members_are_not_dialed(patch):
    """A former majority that cannot dial the new members serves on."""

    async def nothing(*arguments):
        return None

    patch.setattr(requests, "dial_absent", nothing)
