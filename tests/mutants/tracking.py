"""Mutants of client-side caching: one for each rule that keeps a cache from staying stale."""

from functools import partial

from raftkv.kv import access_log, state_machine
from raftkv.kv.access_log import AccessLog
from raftkv.node.router.connection import Connection
from raftkv.node.router.frontend.front_end import FrontEnd
from raftkv.node.router.replicated.read_execution import ReadExecutor
from raftkv.node.router.tracking import feature, reads
from raftkv.node.router.tracking.backlog import Backlog
from raftkv.node.router.tracking.feature import Tracking
from raftkv.node.router.tracking.reads import PendingReads
from raftkv.node.router.tracking.tables import KeyTable, PrefixTable
from raftkv.node.router.tracking.tracker import Tracker
from raftkv.node.router.tracking.watchdog import Watchdog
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
    of_rows = access_log.unattributed
    patch.setattr(state_machine, "unattributed", lambda rows: of_rows({name: row for name, row in rows.items() if row}))


@_simulated("cache-invalidation")
def the_reads_of_a_transaction_are_not_tracked(patch):
    """EXEC counts as a write."""
    keys = Tracker.cacheable_keys

    def without_exec(self, request):
        found = keys(self, request)
        return None if request[0] == b"EXEC" else found

    patch.setattr(Tracker, "cacheable_keys", without_exec)


@_simulated("cache-invalidation")
def changes_are_not_broadcast(patch):
    """No key matches a prefix."""
    patch.setattr(PrefixTable, "matches", lambda self, keys: {})


@_simulated("cache-invalidation", FLUSHING)
def a_flush_leaves_client_caches_alone(patch):
    """FLUSHDB and SWAPDB invalidate only the value rows that they write."""
    applied = Tracking.applied
    patch.setattr(Tracking, "applied", lambda *arguments, changes_all: applied(*arguments, changes_all=False))


@_checked("cache-invalidation", checks.test_noloop_is_silent_only_for_the_sole_writer_of_a_key, "", "APPEND {} 1")
def noloop_hides_the_writes_of_others(patch):
    """The last writer of a key in an entry counts as its only one."""
    patch.setattr(reads, "_merged", lambda first, second: first | second)


@_checked("cache-invalidation", checks.test_noloop_hears_of_what_expires_in_its_own_entry, ["SET e 1 PX 5"])
def noloop_hides_expiry(patch):
    """The access log omits what precedes the commands."""
    begin = AccessLog.begin_batch
    patch.setattr(AccessLog, "begin_batch", lambda self, *batch: (self.accesses.clear(), begin(self, *batch)))


@_checked("cache-invalidation", checks.test_a_read_is_tracked_although_its_caching_was_refused_for_overload)
def a_refused_caching_is_forgotten(patch):
    """The read after it is not tracked, although the client caches it."""
    patch.setattr(feature, "REFUSED", None)


@_checked("cache-order", checks.test_a_short_read_between_writes_is_logged_and_invalidated_after_its_reply)
def a_reply_is_tracked_only_from_its_delivery(patch):
    """A later change in the entry of a read goes unnoticed."""
    patch.setattr(PendingReads, "_executed", lambda self, read, access, later: None)


@_checked("cache-order", scripts.test_a_read_is_ordered_against_another_clients_script_in_its_entry, "k", True)
def effects_hide_the_tracked_reads_of_their_entry(patch):
    """A read counts as following every script of its entry."""
    patch.setattr(state_machine, "inferred_accesses", lambda rows, authors: [access_log.unattributed(rows)])


@_checked("cache-order", checks.test_a_key_that_changes_while_a_large_read_enters_the_table_is_invalidated)
def a_large_read_is_followed_only_until_its_delivery(patch):
    """A change of a key that is not in the table yet goes unnoticed."""
    patch.setattr(PendingReads, "has_run", lambda self, read: read.ticket in read.tracker.reads)


@_checked("cache-order", checks.test_an_invalidation_follows_the_reply_of_a_background_read)
def a_background_read_counts_as_current(patch):
    """A read without a reply is expected to see every entry so far."""
    patch.setattr(ReadExecutor, "uses_view", lambda self, connection, ticket: False)


@_checked("cache-order", checks.test_an_invalidation_follows_a_reply_that_was_ready_but_not_delivered)
def an_undelivered_reply_counts_as_current(patch):
    """A local read that precedes an entry in the same loop iteration is expected to have seen it."""
    patch.setattr(Connection, "has_reply", lambda self, ticket: False)


@_checked("cache-order", checks.test_invalidations_leave_before_the_reply_to_the_write)
def the_writer_is_answered_before_the_invalidation(patch):
    """A pool can then read its old value from the cache of another connection."""

    def only_queue(self, now_ms):
        self._tracking.outbox.push(list(self._tracking.outbox.messages))

    patch.setattr(FrontEnd, "_deliver_invalidations", only_queue)


@_checked(
    "cache-order", checks.test_only_a_client_whose_keys_are_named_after_the_writers_reply_gets_the_null, "", "", 30
)
def a_large_write_is_answered_before_its_invalidations(patch):
    """Caches keep their old values until a later slice names them."""
    patch.setattr(Tracking, "_cover_late_keys", lambda self, tracker, keys, writers: None)


@_checked("cache-order", checks.test_a_key_that_changes_while_a_large_read_enters_the_table_is_invalidated)
def a_large_read_is_invalidated_only_by_its_slices(patch):
    """The writer of one of its keys is answered first."""
    patch.setattr(Tracking, "_invalidate_ahead", lambda self, read, keys: None)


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
    patch.setattr(Tracking, "_evict", lambda self: list(self.keys.evict()) and {})


@_checked("cache-bounds", checks.test_the_table_evicts_by_invalidating)
def the_tracking_table_grows_without_bound(patch):
    """Nothing is evicted."""
    patch.setattr(KeyTable, "evict", lambda self: ())


@_checked("cache-bounds", checks.test_many_changes_are_named_in_slices_which_a_small_change_overtakes, "BCAST")
def a_broadcast_has_no_budget(patch):
    """Every key goes to every client in one loop iteration."""
    patch.setattr(Backlog, "run", lambda self, steps, keys: list(steps))


@_checked("cache-bounds", checks.test_a_backlog_that_takes_too_much_memory_is_replaced_by_the_null, "")
def a_backlog_is_dropped_silently(patch):
    """The keys that it had not named stay cached."""
    patch.setattr(Tracking, "_drop_backlog", lambda self: self.backlog.clear())


@_checked("cache-missed-changes", checks.test_after_unknown_changes_the_tracked_keys_are_named_too, "swap")
def unknown_changes_name_no_keys(patch):
    """A library that ignores the null invalidation stays stale."""
    patch.setattr(Tracking, "_invalidate_all", Tracking._flush)


@_checked("cache-permissions", checks.test_broadcasts_name_only_the_keys_that_the_user_may_read)
def broadcasts_ignore_key_permissions(patch):
    """A user learns the names of all keys that change."""
    patch.setattr(feature, "may_read_key", lambda user, key: True)


@_checked("cache-invalidation", scripts.test_an_undeclared_key_is_tracked, [scripts.READ_K])
def only_the_declared_keys_of_a_script_are_tracked(patch):
    """The calls of a script are ignored."""
    patch.setattr(access_log, "keys_read_by", lambda read: ())


@_checked("cache-invalidation", scripts.test_a_script_that_a_snapshot_skipped_empties_the_cache_after_its_reply)
def a_skipped_script_counts_as_reading_nothing(patch):
    """A snapshot outdates only the keys that are known."""
    patch.setattr(Tracking, "snapshot_installed", Tracking._invalidate_all)
