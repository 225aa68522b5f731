"""Mutants of client-side caching: one for each rule that keeps a cache from staying stale."""

from functools import partial

from raftkv.kv.scripts import replay
from raftkv.router.connection import Connection
from raftkv.router.frontend.front_end import FrontEnd
from raftkv.router.replicated.read_execution import ReadExecutor
from raftkv.router.tracking import feature
from raftkv.router.tracking.feature import Tracking
from raftkv.router.tracking.outbox import Outbox
from raftkv.router.tracking.tables import KeyTable, PrefixTable
from raftkv.router.tracking.tracker import Tracker
from raftkv.router.tracking.watchdog import Watchdog
from tests.mutants.mutant import Checks, Simulations
from tests.mutants.registry import plant
from tests.router import test_tracked_scripts as scripts
from tests.router import test_tracking as checks
from tests.sim.workloads.test_caches import FLUSHING, PARTITIONED


def _checked(rule, check, *arguments):
    return plant(rule, by=Checks((partial(check, *arguments) if arguments else check,)))


def _simulated(rule, swarm=PARTITIONED):
    return plant(rule, by=Simulations(("stale cache",), swarm))


@_simulated("cache-invalidation")
def deleted_keys_stay_in_client_caches(patch):
    """Only the rows that an entry writes invalidate, and not those that it deletes or expires."""
    changed_keys = feature.changed_keys
    patch.setattr(feature, "changed_keys", lambda rows: changed_keys({name: row for name, row in rows.items() if row}))


@_simulated("cache-invalidation")
def the_reads_of_a_transaction_are_not_tracked(patch):
    """EXEC counts as a write."""
    keys = Tracker.cacheable_keys
    patch.setattr(Tracker, "cacheable_keys", lambda self, request: keys(self, request) * (request[0] != b"EXEC"))


@_simulated("cache-invalidation")
def changes_are_not_broadcast(patch):
    """No key matches a prefix."""
    patch.setattr(PrefixTable, "matches", lambda self, keys: {})


@_simulated("cache-invalidation", FLUSHING)
def a_flush_leaves_client_caches_alone(patch):
    """FLUSHDB and SWAPDB invalidate only the value rows that they write."""
    applied = Tracking.applied
    patch.setattr(Tracking, "applied", lambda *arguments, changes_all: applied(*arguments, changes_all=False))


@_checked("cache-invalidation", checks.test_noloop_is_silent_only_for_the_sole_writer_of_an_entry, "")
def noloop_hides_the_writes_of_others(patch):
    """A client with one write in an entry counts as the author of all."""
    patch.setattr(Tracking, "_sole_writer", lambda self, answered, results: answered[0][0] if answered else None)


@_checked("cache-invalidation", checks.test_noloop_hears_of_what_expires_in_its_own_entry, ["SET e 1 PX 5"])
def noloop_hides_expiry(patch):
    """What expires in a client's entry counts as its own write."""
    patch.setattr(feature, "expired_keys", lambda rows, clock_ms: set())


@_checked("cache-invalidation", checks.test_a_read_is_tracked_although_its_caching_was_refused_for_overload)
def a_refused_caching_is_forgotten(patch):
    """The read after it is not tracked, although the client caches it."""
    patch.setattr(feature, "REFUSED", None)


@_checked("cache-order", checks.test_a_short_read_between_writes_is_logged_and_invalidated_after_its_reply)
def a_reply_is_tracked_only_from_its_delivery(patch):
    """A change between a read and its delivery goes unnoticed."""
    patch.setattr(Tracking, "_may_have_run", lambda self, read: False)


@_checked("cache-order", checks.test_an_invalidation_follows_the_reply_of_a_background_read)
def a_background_read_counts_as_current(patch):
    """A read without a reply is expected to see every entry so far."""
    patch.setattr(ReadExecutor, "uses_views", False)


@_checked("cache-order", checks.test_an_invalidation_follows_a_reply_that_was_ready_but_not_delivered)
def an_undelivered_reply_counts_as_current(patch):
    """A local read that precedes an entry in the same loop iteration is expected to have seen it."""
    patch.setattr(Connection, "has_reply", lambda self, ticket: False)


@_checked("cache-order", checks.test_invalidations_leave_before_the_reply_to_the_write)
def the_writer_is_answered_before_the_invalidation(patch):
    """A pool can then read its old value from the cache of another connection."""
    patch.setattr(FrontEnd, "_deliver_invalidations", lambda self, now_ms: self._tracking.outbox.push())


@_simulated("cache-missed-changes")
def a_node_that_is_cut_off_keeps_client_caches(patch):
    """It takes the absence of entries for the absence of writes."""
    patch.setattr(Watchdog, "_is_cut_off", lambda self, unconfirmed_ms: not self._replica.ready_to_serve)


@_checked("cache-missed-changes", checks.test_a_node_without_a_state_invalidates_everything)
def a_dropped_state_keeps_client_caches(patch):
    """Values from a state that may have diverged stay cached."""
    patch.setattr(Watchdog, "_is_cut_off", lambda self, unconfirmed_ms: unconfirmed_ms >= self._limit_ms)


@_checked("cache-missed-changes", checks.test_a_snapshot_invalidates_everything)
def a_snapshot_keeps_client_caches(patch):
    """The entries that it skips invalidate nothing."""
    patch.setattr(Tracking, "snapshot_installed", lambda self: None)


@_checked("cache-missed-changes", checks.test_a_backlog_of_expired_keys_invalidates_everything)
def expired_keys_stay_cached_until_they_are_deleted(patch):
    """A backlog of any length delays their invalidation."""
    patch.setattr(Watchdog, "_expiry_lags", lambda self: False)


@_checked("cache-bounds", checks.test_the_table_evicts_by_invalidating)
def tracked_keys_are_evicted_silently(patch):
    """Their clients never hear of them again."""
    patch.setattr(Tracking, "_evict", lambda self: list(self.keys.evict()))


@_checked("cache-bounds", checks.test_the_table_evicts_by_invalidating)
def the_tracking_table_grows_without_bound(patch):
    """Nothing is evicted."""
    patch.setattr(KeyTable, "evict", lambda self: ())


@_checked("cache-bounds", checks.test_too_many_changes_invalidate_everything, 15)
def a_broadcast_has_no_budget(patch):
    """Every key goes to every client in one loop iteration."""
    patch.setattr(Outbox, "is_full", False)


@_checked("cache-permissions", checks.test_broadcasts_name_only_the_keys_that_the_user_may_read)
def broadcasts_ignore_key_permissions(patch):
    """A user learns the names of all keys that change."""
    patch.setattr(feature, "may_read_key", lambda user, key: True)


@_checked("cache-invalidation", scripts.test_an_undeclared_key_is_tracked, [scripts.READ_K])
def only_the_declared_keys_of_a_script_are_tracked(patch):
    """The calls of a script are ignored."""
    patch.setattr(replay, "keys_read_by", lambda calls: {})


@_checked("cache-invalidation", scripts.test_a_script_that_a_snapshot_skipped_empties_the_cache_after_its_reply)
def a_skipped_script_counts_as_reading_nothing(patch):
    """A snapshot outdates only the keys that are known."""
    patch.setattr(Tracking, "snapshot_installed", Tracking._invalidate_all)
