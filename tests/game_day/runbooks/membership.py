"""docs/operations/membership.md"""

import shutil

from tests.game_day.machines import until
from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.checklist import check_the_cluster
from tests.game_day.runbooks.deploy import set_up_machine


def _examples_for(day, n1, n4):
    n2, n3 = (machine for machine in day.machines if machine not in (n1, n4))
    return examples(n1=n1, n2=n2, n3=n3, n4=n4)


@runbook("membership.md", "Add a node")
def add_node(day, page, role="voter"):
    """Return the new machine."""
    n4 = day.new_machine()
    page.replacements = _examples_for(day, day.shuffled()[0], n4)
    page.step("Write the new node's directory").run()
    page.step("add standby = true")
    if role == "standby":
        with (day.prod / n4.name / "raftkv.toml").open("a") as settings:
            settings.write("standby = true\n")
    start = page.step("Set up the machine")
    set_up_machine(day, n4)
    start.run(n4)
    list_members = page.step("Wait until the node is a voter")
    until(f"{n4.name} to be a {role}", lambda: getattr(day.members().get(n4.name), "membership", None) == role)
    list_members.run()
    day.machines.append(n4)
    page.step("add the node's client address").run()
    page.step("Add the node to Prometheus")
    page.step("Check the cluster")
    check_the_cluster(day)
    return n4


@runbook("membership.md", "Remove a node")
def remove_node(day, page, n1, n4, is_member=True):
    """Without `is_member`, take only the steps that "Swap a machine" names."""
    page.replacements = _examples_for(day, n1, n4)
    page.step("know a node that stays")
    page.step("Make n1 a standby").run_if(is_member)
    page.step("stop the node for good").run(n1)
    page.step("Remove the member").run_if(is_member)
    day.machines.remove(n1)
    page.step("Take n1 out of server").run()
    page.step("check the cluster")
    check_the_cluster(day)
    page.step("delete /etc/raftkv and /var/lib/raftkv")
    shutil.rmtree(n1.etc)
    shutil.rmtree(n1.data)


@runbook("membership.md", "Move a node")
def move_node(day, page):
    (n1, n2, n3), host = day.shuffled(), day.new_host()
    page.replacements = examples(n1=n1, n2=n2, n3=n3) | {"10.0.1.3": host}
    page.step("Issue a certificate").run()
    page.step("Change the node's client and peer").run()
    page.step("Then give the machine its new address").run(n3)
    n3.take_address(host)
    page.step("Copy the three files").run()
    page.step("start the node").run(n3)
    page.step("Change the node's address in prod/client.toml").run()
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("membership.md", "Swap a machine")
def swap_machine(day, page):
    n1 = day.shuffled()[0]
    page.step("Add n4 as a standby")
    n4 = add_node(day, "standby")
    page.replacements = examples(n1=n1, n4=n4)
    page.step("Look at the plan").run()
    page.step("If Redis clients use n1")
    page.step("Give n1's vote to n4").run()
    page.step("Remove the setting").run()
    # A removed node stops by itself. A SIGTERM in its last milliseconds would replace its exit code.
    until(f"{n1.name} to stop", lambda: not n1.is_running)
    page.step("Take steps 3 and 5 to 7 of Remove a node")
    remove_node(day, n1, n4, is_member=False)
