"""docs/operations/sharding.md"""

from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.deploy import set_up_machine
from tests.game_day.runbooks.membership import update_addresses


@runbook("sharding.md", "Add a group")
def add_group(day, page):
    n4, n5, n6 = group = [day.new_machine() for _ in range(3)]
    page.replacements = examples(n1=day.shuffled()[0], n4=n4, n5=n5, n6=n6)
    page.step("Check your programs")
    page.step("Write the directories").run()
    start = page.step("Set up their machines")
    for machine in group:
        set_up_machine(day, machine)
    start.run_on(group)
    page.step("Make them a group").run(typed="y\n")
    day.second_group = group
    page.step("Check that all groups serve").run()
    page.step("Update the addresses")
    update_addresses(day)
