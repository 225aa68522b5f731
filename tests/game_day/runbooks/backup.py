"""docs/operations/backup.md"""

import re

from tests.game_day.machines import Finding, until
from tests.game_day.runbook import examples, runbook
from tests.game_day.runbooks.checklist import check_the_cluster
from tests.game_day.runbooks.deploy import rolling_restart, set_up_lost_machines


def unused_location(day):
    return {"s3://backups/raftkv-2": f"s3://backups/raftkv-{next(day.numbers)}"}


@runbook("backup.md", "Change the backup location")
def change_location(day, page):
    page.step("Choose an unused location").run(replacing=unused_location(day))
    page.step("Copy each node's settings").run_for(day.all_machines)
    page.step("Restart the nodes one at a time")
    rolling_restart(day)
    page.step("Check the cluster")
    check_the_cluster(day)
    page.step("Delete the old location once you no longer need")


@runbook("backup.md", "Back up")
def back_up(day, page):
    """Return the backup's directory, as a page would write it."""
    page.replacements = {"/backups/monday": f"/backups/manual-{next(day.numbers)}"}
    page.step("Write the backup").run()
    page.step("Verify it").run()
    return page.replacements["/backups/monday"]


@runbook("backup.md", "Restore")
def restore(day, page, source, moment=None, passphrase=None):
    """`passphrase` is the one that the source had, if that may have changed since."""
    n1, n2, n3 = day.shuffled()
    page.step("Choose the source")
    page.replacements = examples(n1=n1, n2=n2, n3=n3)
    page.replacements["s3://backups/raftkv"] = f"{source} --at '{moment}'" if moment else source
    if passphrase and passphrase != (day.prod / "backup.key").read_bytes():
        [kept] = [file for file in day.prod.glob("backup.key.*") if file.read_bytes() == passphrase]
        page.replacements |= dict.fromkeys(["prod/backup.key", "/etc/raftkv/backup.key"], f"prod/{kept.name}")
    page.step("Verify the source").run()
    page.step("stop every remaining node").run_on(day.machines)
    move_data = page.step("Set up a machine for each one that is lost")
    set_up_lost_machines(day)
    move_data.run_on(machine for machine in day.machines if machine.has_data)
    page.step("Restore on n1 only").run(n1)
    new_location = page.step("give all nodes a new backup_to")
    if source == day.location:
        new_location.skip("the source is the location in backup_to")
    else:
        new_location.run(replacing=unused_location(day))
    page.step("Make the other nodes join n1").run()
    page.step("Copy each node's settings").run_for(day.machines)
    page.step("Start n1, and then each other node").run_on([n1, n2, n3])
    list_members = page.step("Wait until all nodes are voters")
    day.wait_for_voters()
    list_members.run()
    page.step("Users, passwords and permissions").run()
    page.step("Restart programs")
    page.step("Check the cluster")
    check_the_cluster(day)
    page.step("Once you no longer need the writes")


@runbook("backup.md", "Practise a restore")
def practise_restore(day, page):
    page.step("Write a key").run()
    page.step("Restore into a new directory").run()
    page.step("Start the copy").run()
    read = page.step("Read the key from the copy")
    until("the copy to start", lambda: day.copies[-1].poll() is not None or day.is_listening(7090))
    found, (_, written) = read.run(), day.terminal.raftkv("get", "last-drill")
    if found != written:
        raise Finding(f"the copy has {found!r}, not {written!r}")
    delete = page.step("Stop the copy")
    day.stop_copies()
    delete.run()


@runbook("backup.md", "Delete the backups of earlier clusters")
def delete_earlier_backups(day, page):
    page.step("Check the cluster")
    check_the_cluster(day)
    delete_location = page.step("delete the whole old location")
    earlier = sorted(set(day.path_of("s3://backups").glob("raftkv*")) - {day.path_of(day.location)})
    delete_location.run_with({"s3://backups/raftkv": f"s3://backups/{path.name}"} for path in earlier)
    listing = page.step("list the backup logs").run()
    delete_log = page.step("Delete each backup log that is continued or abandoned")
    delete_log.run_with(
        {"raftkv-log-f7d1f949-5a0ad8d2": log, "raftkv-20270101T120440.835Z-f7d1f949": full}
        for log, details in re.findall(r"(?m)^(\S+) \((?:continued|abandoned)\)\n((?:  .*\n)*)", listing)
        for full in re.findall(r"full backup +([^:]+):", details) or [log]
    )
    page.step("Check the cluster again")
    check_the_cluster(day)
