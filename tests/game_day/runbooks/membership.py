"""docs/operations/membership.md"""

import re
import shutil

from tests.game_day.machines import until
from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.deploy import check_the_cluster, set_up_machine


def _delete(day, machine):
    day.machines.remove(machine)
    for directory in day.prod / machine.name, machine.etc, machine.data:
        shutil.rmtree(directory)


@runbook("membership.md", "Update the addresses")
def update_addresses(day, page):
    if not page.step("List the current nodes").is_omitted:
        servers = ",".join(machine.client for machine in day.all_machines)
        peers = "".join(f'{machine.name} = "{machine.peer}"\n' for machine in day.machines)
        day.client_toml.write_text(re.sub(r"(?m)^server =.*", f'server = "{servers}"', day.client_toml.read_text()))
        day.operator_toml.write_text(re.sub(r"(?ms)(?<=^\[cluster]\n).*", peers, day.operator_toml.read_text()))
    page.step("Update Prometheus")
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("membership.md", "Add a node")
def add_node(day, page, role="voter"):
    """Return the new machine."""
    n4 = day.new_machine()
    page.replacements = examples(n1=day.shuffled()[0], n4=n4)
    page.step("Write prod/n4").run()
    page.step("add standby = true")
    if role == "standby":
        with (day.prod / n4.name / "raftkv.toml").open("a") as settings:
            settings.write("standby = true\n")
    start = page.step("Set up the machine")
    set_up_machine(day, n4)
    start.run(n4)
    until(f"{n4.name} to be a {role}", lambda: getattr(day.members().get(n4.name), "membership", None) == role)
    day.machines.append(n4)
    page.step("Update the addresses")
    update_addresses(day)
    return n4


@runbook("membership.md", "Remove a node")
def remove_node(day, page, n1):
    page.replacements = examples(n1=n1)
    page.step("make n1 a standby").run()
    page.step("stop the node for good").run(n1)
    page.step("Remove the member").run()
    page.step("Delete prod/n1")
    _delete(day, n1)
    page.step("Update the addresses")
    update_addresses(day)


@runbook("membership.md", "Move a node")
def move_node(day, page):
    n3, host = day.shuffled()[0], day.new_host()
    page.replacements = examples(n3=n3) | {"10.0.1.3": host}
    page.step("Issue a certificate").run()
    page.step("Change the node's client and peer").run()
    page.step("Stop n3. Then give the machine its new address")
    n3.stop()
    n3.take_address(host)
    page.step("Copy the three files, and then start the node").run()
    day.terminal.run("systemctl start raftkv", n3)
    page.step("Update the addresses")
    update_addresses(day)


@runbook("membership.md", "Swap a machine")
def swap_machine(day, page):
    n1 = day.shuffled()[0]
    page.step("Add n4 as a standby")
    n4 = add_node(day, "standby")
    page.replacements = examples(n1=n1, n4=n4)
    page.step("Give n1's vote to n4").run()
    page.step("Remove standby")
    n4.edit_settings(r"(?m)^standby = .*\n")
    # A removed node stops by itself. A SIGTERM in its last milliseconds would replace its exit code.
    until(f"{n1.name} to stop", lambda: not n1.is_running)
    page.step("disable the service").run(n1)
    page.step("Delete prod/n1")
    _delete(day, n1)
    page.step("Update the addresses")
    update_addresses(day)
