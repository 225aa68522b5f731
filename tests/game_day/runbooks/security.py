"""docs/operations/security.md"""

from contextlib import contextmanager

from tests.game_day.machines import until
from tests.game_day.runbook import runbook
from tests.game_day.runbooks.deploy import check_the_cluster, rolling_restart


@contextmanager
def _awaiting(event, machines, enough=all):
    """After the block, wait until the nodes have logged `event` once more."""
    before = {machine: machine.count(event) for machine in machines}
    yield
    until(event, lambda: enough(machine.count(event) > count for machine, count in before.items()))


@runbook("security.md", "Renewing certificates")
def renew_certificates(day, page):
    with _awaiting("tls_reloaded", day.all_machines):
        page.step("Renew every certificate").run()
        page.step("keep a copy of the old certificate").run_on(day.all_machines)
        page.step("Copy each node's new certificate").run_for(day.all_machines)
        page.step("Look for tls_reloaded")
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("security.md", "Rotating the secret")
def rotate_secret(day, page):
    with _awaiting("secret_reloaded", day.all_machines):
        page.step("Replace every copy in prod/").run()
        page.step("Copy the secret to each machine").run_for(day.all_machines)
        doctor = page.step("Repeat the command until it passes")
    doctor.repeat_until_it_passes()
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("security.md", "Changing the backup passphrase")
def change_passphrase(day, page):
    page.step("Keep the old passphrase").run()
    page.step("Create the new passphrase").run()
    page.step("Copy the passphrase to each machine").run_for(day.all_machines)
    page.step("Wait until the leader logs backup_created")
    with _awaiting("backup_created", day.machines, enough=any):
        rolling_restart(day)
    page.step("Check the cluster")
    check_the_cluster(day)
