"""docs/operations/users.md"""

from tests.game_day.runbook import runbook
from tests.game_day.runbooks.deploy import check_the_cluster


def _one_of_each_group(day):
    return [day.random.choice(group) for group in day.groups]


@runbook("users.md", "Add users")
def add_user(day, page):
    page.step("Create the user").run()
    page.step("Try a command").run()
    page.step("Give the program")


@runbook("users.md", "Change the password")
def change_password(day, page):
    page.step("Create the new password").run()
    page.step("Give the new password to the programs")
    page.step("Replace every copy in prod/").run()
    page.step("Copy the password to each machine").run_for(day.all_machines)
    page.step("restart one node of each group").run_on(_one_of_each_group(day))
    page.step("Check the cluster")
    check_the_cluster(day)


@runbook("users.md", "If you are locked out")
def reset_password(day, page):
    page.step("Create a new password").run()
    page.step("Copy the password to each machine").run_for(day.all_machines)
    page.step("ask for the reset").run_on(_one_of_each_group(day))
    page.step("check the cluster")
    check_the_cluster(day)
