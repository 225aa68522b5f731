"""docs/operations/configuration.md"""

from tests.game_day.machines import Finding
from tests.game_day.runbook import runbook
from tests.game_day.runbooks.deploy import check_the_cluster, rolling_restart


@runbook("configuration.md", "Cluster settings")
def store_setting(day, page):
    page.step("raftkv config set").run()
    if str(16 * 2**30) not in (shown := page.step("raftkv config get").run()):
        raise Finding(f"the quota is not in force:\n{shown}")


@runbook("configuration.md", "Change a setting")
def change_setting(day, page):
    page.step("Change the setting in each node's raftkv.toml")
    for machine in day.all_machines:
        original = day.prod / machine.name / "raftkv.toml"
        original.write_text("max_connections = 5000\n" + original.read_text().removeprefix("max_connections = 5000\n"))
    page.step("Copy each node's settings").run_for(day.all_machines)
    page.step("check the settings").run_on(day.all_machines)
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    check_the_cluster(day)
