"""docs/operations/upgrading.md"""

import re

from tests.game_day.runbook import runbook
from tests.game_day.runbooks.backup import back_up
from tests.game_day.runbooks.checklist import check_the_cluster
from tests.game_day.runbooks.deploy import rolling_restart


@runbook("upgrading.md", "Upgrade")
def upgrade(day, page):
    page.step("Work through the notes")
    status = page.step("Note the machine version").run()
    page.replacements = {"max_machine_version = 8": "max_machine_version = " + re.search(r"version (\d+)", status)[1]}
    page.step("Make a backup")
    back_up(day)
    page.step("Hold the version").run_for(day.machines)
    page.step("install the new release").skip("both releases are installed")
    first, *others = day.followers_then_leader()
    switch = page.step("On one follower, switch to the new release")
    switch.run(first)
    check = page.step("Wait until the cluster is healthy again")
    day.wait_for_voters()
    check.run()
    page.step("Repeat steps 6 and 7")
    for machine in others:
        switch.run(machine)
        day.wait_for_voters()
        check.run()
    page.step("Run like this for as long as you want")


@runbook("upgrading.md", "Finish the upgrade")
def finish_upgrade(day, page):
    page.step("upgrade raftkv on your own machine")
    day.release = "NEW"
    page.step("Make another backup")
    back_up(day)
    page.step("Remove the setting").run_for(day.machines)
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("upgrading.md", "Roll back")
def roll_back(day, page):
    page.step("the old release is still installed")
    page.step("remove the settings that the old release lacks")
    first, *others = day.shuffled()
    switch = page.step("switch to the old release")
    switch.run(first)
    check = page.step("Wait until the node has caught up")
    day.wait_for_voters()
    check.run()
    page.step("Repeat steps 3 and 4")
    for machine in others:
        switch.run(machine)
        day.wait_for_voters()
        check.run()
    check_the_cluster(day)
