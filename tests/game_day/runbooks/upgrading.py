"""docs/operations/upgrading.md"""

import re

from tests.game_day.runbook import runbook
from tests.game_day.runbooks.backup import back_up
from tests.game_day.runbooks.deploy import check_the_cluster, rolling_restart


def _switch(day, step, machines):
    for machine in machines:
        step.run(machine)
        day.wait_for_voters()
        day.terminal.run("raftkv health")


@runbook("upgrading.md", "Upgrade")
def upgrade(day, page):
    page.step("make a backup")
    back_up(day)
    status = page.step("Note the machine version").run()
    page.replacements = {"max_machine_version = 10": "max_machine_version = " + re.search(r"version (\d+)", status)[1]}
    page.step("hold the version").run_for(day.machines)
    page.step("install the new release").skip("both releases are installed")
    _switch(day, page.step("Switch each follower, and then the leader"), day.followers_then_leader())


@runbook("upgrading.md", "Finish the upgrade")
def finish_upgrade(day, page):
    page.step("Upgrade raftkv on your own machine")
    day.release = "NEW"
    page.step("Make another backup")
    back_up(day)
    page.step("Remove the setting").run_for(day.machines)
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    check_the_cluster(day)


@runbook("upgrading.md", "Roll back")
def roll_back(day, page):
    page.step("Remove the settings that the old release lacks")
    _switch(day, page.step("Switch each node to the old release"), day.shuffled())
    page.step("Check the cluster")
    check_the_cluster(day)
