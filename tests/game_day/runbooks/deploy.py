"""docs/operations/deploy.md"""

from tests.game_day.runbook import runbook


@runbook("deploy.md", "Deploy")
def deploy(day, page):
    """The machines have the names and addresses of the page."""
    day.machines = [day.new_machine() for _ in range(3)]
    page.step("Size the machines")
    page.step("Install raftkv").skip("it is installed")
    page.step("Create the passphrase").run()
    page.step("Write the nodes' settings").run()
    page.step("Set up each machine")
    for machine in day.machines:
        set_up_machine(day, machine)
    page.step("Start each node").run_on(day.machines, may_block=False)  # in three terminals
    page.step("Create the cluster").run()
    for machine in day.machines:
        machine.wait_until_ready()
    page.step("Point your commands at the cluster").run()
    page.step("Keep a copy of prod/")
    page.step("production checklist")


@runbook("deploy.md", "Set up a machine")
def set_up_machine(day, page, machine):
    page.step("Copy the node's directory").run_for([machine])
    page.step("Install the service")


def set_up_lost_machines(day):
    for machine in day.machines:
        if not machine.etc.exists():
            set_up_machine(day, machine)


@runbook("deploy.md", "Rolling restart")
def rolling_restart(day, page):
    page.step("see which node leads").run()
    *followers, leader = day.followers_then_leader()
    restart = page.step("Restart each follower")
    restart.run_on(followers)
    page.step("Restart the leader in the same way")
    restart.run(leader)
    page.step("Check that the cluster is healthy").run()


@runbook("deploy.md", "Check the cluster")
def check_the_cluster(day, page):
    page.step("Wait until the latest write is backed up").run()
    doctor = page.step("Check the voters")
    if len(day.machines) % 2:
        doctor.run()
    else:
        doctor.skip('"Update the addresses" says that it warns of an even number of voters')
    page.step("Check that the backup can be restored").run()
    page.step("update the copy")
