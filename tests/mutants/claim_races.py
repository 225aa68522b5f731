"""Mutants that ignore what another instance does around a claim."""

from raftkv.admin.backup.rollback import Rollback
from raftkv.backup.continuous import retention
from raftkv.backup.restore.takeover import Takeover
from tests.continuous import test_claim_races as races
from tests.mutants.mutant import Checks
from tests.mutants.registry import plant


@plant("takeover", by=Checks((races.test_retention_deletes_a_lower_claims_log_and_keeps_a_higher_ones,), "wrong logs"))
def retention_deletes_the_logs_of_higher_claims(patch):
    """A replaced instance deletes its successor's backups."""
    delete_abandoned = retention._delete_abandoned

    def delete_all_others(catalog, heir):
        delete_abandoned(catalog, heir)
        for log in catalog.logs.values():
            if log.claim() > (heir.source.claim or ""):
                retention._delete_backups(catalog, log, log.bases)

    patch.setattr(retention, "_delete_abandoned", delete_all_others)


@plant("takeover", by=Checks((races.test_a_start_finds_a_first_upload_that_arrives_just_before_its_claim,), "empty"))
def an_empty_location_is_not_read_after_the_claim(patch):
    """The first writes of the predecessor are lost."""
    find = Takeover._find
    patch.setattr(
        Takeover, "_find", lambda start, *earlier: find(start, *earlier) if earlier or not start.claim else None
    )


@plant("takeover", by=Checks((races.test_a_rollback_to_the_end_of_a_log_keeps_the_writes_before_its_claim,), "lost"))
def a_rollback_does_not_reload_after_its_claim(patch):
    """What the program acknowledged while the command asked is lost."""
    fence = Rollback._fence

    def fence_at_the_loaded_state(rollback):
        rollback._at = rollback.replay.plan.place
        return fence(rollback)

    patch.setattr(Rollback, "_fence", fence_at_the_loaded_state)
