"""docs/operations/configuration.md"""

from tests.game_day.runbook import runbook
from tests.game_day.runbooks.checklist import check_the_cluster
from tests.game_day.runbooks.deploy import rolling_restart


@runbook("configuration.md", "Change a setting")
def change_setting(day, page):
    page.step("Make the change in prod/").run()
    page.step("Copy each node's settings").run_for(day.all_machines)
    page.step("check the settings").run_on(day.all_machines)
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    page.step("Check the cluster")
    check_the_cluster(day)
