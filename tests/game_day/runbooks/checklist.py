"""docs/operations/checklist.md"""

from tests.game_day.runbook import runbook


@runbook("checklist.md", "Check the cluster")
def check_the_cluster(day, page):
    page.step("Wait until the latest write is backed up").run()
    doctor = page.step("Check the voters")
    if len(day.machines) % 2:
        doctor.run()
    else:
        doctor.skip('"Add a node" says that it warns of an even number of voters')
    page.step("Check that the backup can be restored").run()
    page.step("update the copy")
