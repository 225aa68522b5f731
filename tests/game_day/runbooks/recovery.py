"""docs/operations/recovery.md"""

import re
import shutil

from tests.game_day.machines import until
from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.backup import restore, unused_location
from tests.game_day.runbooks.checklist import check_the_cluster
from tests.game_day.runbooks.deploy import set_up_lost_machines


@runbook("recovery.md", "A node that has lost its data")
def replace_node(day, page, n3):
    n1 = day.random.choice([machine for machine in day.machines if machine is not n3])
    page.replacements = examples(n1=n1, n3=n3)
    page.step("If the machine is lost too")
    set_up_lost_machines(day)
    page.step("stop the node").run(n3)
    page.step("If n3 has damaged data left").run_on([n3] if n3.has_data else [])
    page.step("Make n3 join").run()
    page.step("start the node").run(n3)
    list_members = page.step("Wait until the cluster shows n3 as not_admitted")
    until(f"{n3.name} to ask for admission", lambda: day.role_of(n3) == "not_admitted")
    # A follower may know of the node before the leader does, so wait for the list that the operator reads.
    until(f"the list to show {n3.name}", lambda: re.search(rf"^{n3.name} .* not_admitted ", list_members.run(), re.M))
    page.step("Then admit the node").run()
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("recovery.md", "Recovering from the loss of a majority")
def recover(day, page, n1):
    n2, n3 = (machine for machine in day.machines if machine is not n1)
    page.replacements = examples(n1=n1, n2=n2, n3=n3)
    page.step("Stop every node").run_on(day.machines)
    survivor = page.step("look at the newest entry").run(n1)
    backup = page.step("restore the backup instead").run()
    backed_up = [_number(rf'"{field}": (\d+)', backup) for field in ("epoch", "term", "index")]
    if backed_up > [_number(rf"{words} (\d+)", survivor) for words in ("in epoch", "of term", "newest entry is")]:
        page.leave()
        restore(day, day.location)
        return
    page.step("Then recover it").run(n1, typed="raftkv\n")
    move_data = page.step("Set up a machine for each one that is lost")
    set_up_lost_machines(day)
    move_data.run_on(machine for machine in (n2, n3) if machine.has_data)
    page.step("Give all nodes a new backup_to").run(replacing=unused_location(day))
    page.step("Make the other nodes join n1").run()
    page.step("Copy each node's settings").run_for(day.machines)
    page.step("Start n1").run_on([n1, n2, n3])
    list_members = page.step("Wait until all nodes are voters")
    day.wait_for_voters()
    list_members.run()
    page.step("Check the cluster")
    check_the_cluster(day)
    page.step("Once you trust the recovered data")


def _number(pattern, output):
    return int(re.search(pattern, output)[1])


@runbook("recovery.md", "Restoring a node")
def put_back_copy(day, page, n3, copy):
    page.step("stop the node, and then put the copy in place").run(n3)
    shutil.rmtree(n3.data)
    copy.rename(n3.data)
    page.step("always set restored").run(n3)
    page.step("Start the node").run(n3)
    show_status = page.step("Wait until a leader has caught the node up")
    n3.wait_until_ready_or_stopped()
    until(f"{n3.name} to count or to stop", lambda: not n3.is_running or day.counts(n3))
    show_status.run()
    page.step("If the node stops instead")
    if not n3.is_running:
        page.leave()
        replace_node(day, n3)
        return
    page.step("If the node waits for a voter that is lost for good")
    page.step("remove restored again").run(n3)
    page.step("Check the cluster")
    check_the_cluster(day)
