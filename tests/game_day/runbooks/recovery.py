"""docs/operations/recovery.md"""

import shutil

from tests.game_day.machines import until
from tests.game_day.runbook import CONFIRMED, examples, runbook
from tests.game_day.runbooks.backup import after_restore
from tests.game_day.runbooks.deploy import check_the_cluster, set_up_lost_machines


@runbook("recovery.md", "A node that has lost its data")
def replace_node(day, page, n3):
    page.replacements = examples(n3=n3)
    page.step("If the machine is lost too")
    set_up_lost_machines(day)
    page.step("If n3 has damaged data left").run_on([n3] if n3.has_data else [])
    page.step("start the node").run(n3)
    page.step("Admit the node").run()
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("recovery.md", "Recovering from the loss of a majority")
def recover(day, page, lost):
    page.step("Set up a new machine")
    set_up_lost_machines(day)
    page.step("has damaged data left").run_on(machine for machine in lost if machine.has_data)
    page.step("Start every node that is not running").run_on(
        machine for machine in day.machines if not machine.is_running
    )
    page.step("takes the newest data").run(replacing=CONFIRMED)
    page.step("after a restore")
    after_restore(day)


@runbook("recovery.md", "Restoring a node")
def put_back_copy(day, page, n3, copy):
    page.replacements = examples(n3=n3)
    page.step("stop the node, and put the copy in place").run(n3)
    shutil.rmtree(n3.data)
    copy.rename(n3.data)
    page.step("always set restored").run(n3)
    page.step("Wait until the node's vote counts")
    n3.wait_until_ready_or_stopped()
    until(f"{n3.name} to count or to stop", lambda: not n3.is_running or day.counts(n3))
    page.step("If n3 waits for a voter that is lost for good")
    page.step("Put back the original settings").run()
    if not n3.is_running:
        replace_node(day, n3)
    page.step("Check the cluster")
    check_the_cluster(day)
