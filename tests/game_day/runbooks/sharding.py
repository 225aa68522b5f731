"""docs/operations/sharding.md"""

import re

from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.deploy import set_up_machine


@runbook("sharding.md", "Add a group")
def add_group(day, page):
    n4, n5, n6 = group = [day.new_machine() for _ in range(3)]
    page.replacements = examples(n1=day.shuffled()[0], n4=n4, n5=n5, n6=n6)
    page.step("raftkv init").run()
    start = page.step("raftkv node")
    for machine in group:
        set_up_machine(day, machine)
        start.run(machine, replacing={"prod/n4/raftkv.toml": "/etc/raftkv/raftkv.toml"})
    for machine in group:
        machine.wait_until_ready()
    page.step("raftkv shard add").run(typed="y\n")
    day.second_group = group
    page.step("raftkv health").run()
    # "What changes for programs" asks for this.
    servers = ",".join(machine.client for machine in day.all_machines)
    day.client_toml.write_text(re.sub(r"(?m)^server =.*", f'server = "{servers}"', day.client_toml.read_text()))
