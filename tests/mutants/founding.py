"""Mutants of the rules against a second cluster, and of the repair of a corrupt entry with a bare majority."""

from functools import partial

import pytest

from raftkv.codec.handshake import Handshake
from raftkv.recovery import log_repair
from raftkv.server import founding
from raftkv.server.founding import FounderGuard
from tests.mutants.directories import InTempDirectory
from tests.mutants.mutant import Checks, Registry
from tests.objects import test_founding
from tests.recovery import test_log_repair
from tests.sim.sweeps import test_bare_majority

REGISTRY = Registry()
plant = REGISTRY.plant


def _on_site(test, *arguments, match="", patches=False):
    """Return a detector that runs `test` with real nodes in this process, because the simulator has no handshake."""

    def check(root):
        with test_founding.site_at(root) as site, pytest.MonkeyPatch.context() as patch:
            test(site, *arguments, *[patch] * patches)

    return Checks((InTempDirectory(test.__name__, check),), match)


@plant(
    "no-second-cluster", by=_on_site(test_founding.test_a_wiped_founder_joins_the_cluster_that_dials_it, patches=True)
)
def a_founder_does_not_listen(patch):
    """A founder with an empty directory founds a cluster at once."""
    patch.setattr(founding, "listen_seconds", lambda settings: 0.0)


@plant(
    "no-second-cluster",
    by=_on_site(test_founding.test_a_founder_stops_when_another_cluster_dials_it, True, match="goes on serving"),
)
def a_restarted_founder_ignores_another_cluster(patch):
    """A founder forgets at a restart that it has never had another member."""
    init = FounderGuard.__init__

    def forgetful(guard, settings, disk, identity, log):
        init(guard, settings, disk, identity, log)
        if log.last.index:
            guard._record = None

    patch.setattr(FounderGuard, "__init__", forgetful)


@plant(
    "stray-node",
    by=_on_site(test_founding.test_a_stray_node_does_not_stop_a_cluster_that_has_shrunk_to_one, match="stray node"),
)
def former_members_are_forgotten(patch):
    """A cluster that has shrunk to its founder counts as one that never grew."""
    patch.setattr(FounderGuard, "members_changed", lambda guard, configuration: None)


@plant(
    "stray-node",
    by=_on_site(test_founding.test_a_caller_without_the_secret_or_the_name_stops_nothing, match="stray node"),
)
def a_foreign_caller_needs_no_proof(patch):
    """A founder trusts a caller from another cluster without checking its proof."""
    on_proof = Handshake._on_proof
    patch.setattr(
        Handshake, "_on_proof", lambda self, mac: on_proof(self, self._mac(b"dialer") if self._foreign else mac)
    )


_RAN_ALONE = test_founding.test_a_directory_that_ran_alone_refuses_other_members_and_keeps_its_data


@plant("unknown-members", by=_on_site(_RAN_ALONE, True, match="DID NOT RAISE"))
def members_in_the_settings_are_ignored(patch):
    """A one-node directory keeps running alone, whatever members its settings name."""
    patch.setattr(FounderGuard, "check_settings", lambda guard, events: None)


_WAS_DOWN = partial(test_bare_majority.test_the_corrupt_node_was_down_while_the_other_compacted, 3)


@plant("bare-majority-repair", by=Checks((_WAS_DOWN,), "does not serve", "simulated scenario"))
def a_corrupt_node_waits_for_a_leader(patch):
    """A node with a corrupt entry that the other voter has compacted waits for a leader, which needs its vote."""
    patch.setattr(log_repair.Repair, "_applied_elsewhere", lambda self: None)


@plant(
    "repair-drops-applied-only",
    by=Checks((test_bare_majority.test_entries_that_only_the_corrupt_node_has_survive,), "kept|completeness"),
)
def later_entries_are_dropped_with_the_corrupt_one(patch):
    """A node that compacts to another voter's position also drops the entries after it."""
    patch.setattr(log_repair, "skip_to_applied", lambda log, applied: log.reset_to(applied))


@plant(
    "repair-drops-applied-only",
    by=Checks((test_log_repair.test_a_corrupt_entry_after_the_applied_position_is_still_waited_for,)),
)
def a_corrupt_entry_is_dropped_without_proof(patch):
    """A node also compacts away corrupt entries that lie after what the other voter has applied."""
    patch.setattr(
        log_repair,
        "skip_to_applied",
        lambda log, applied: log.compact_to(type(applied)(log.last_index, 1, applied.configuration)),
    )
