"""docs/operations/backup.md"""

import re

from tests.game_day.day import FIRST_LOCATION
from tests.game_day.machines import Finding, settings_in, until
from tests.game_day.runbook import CONFIRMED, examples, runbook
from tests.game_day.runbooks.deploy import check_the_cluster, set_up_lost_machines


@runbook("backup.md", "Change the backup location")
def change_location(day, page, location=None):
    """The bucket is a directory, and nodes use no path outside their own `backup_to`."""
    location = location or f"{FIRST_LOCATION}/moved-{next(day.numbers)}"
    page.step("raftkv config set backup_to").run(replacing={"s3://backups/raftkv-2": location})
    day.location = location


@runbook("backup.md", "Back up")
def back_up(day, page):
    """Return the backup's directory, as a page would write it."""
    page.replacements = {"/backups/monday": f"/backups/manual-{next(day.numbers)}"}
    page.step("raftkv backup create").run()
    page.step("raftkv backup verify").run()
    return page.replacements["/backups/monday"]


def _with_passphrase(day, passphrase):
    """Return the replacements that name the kept file with an earlier `passphrase`."""
    if passphrase == (day.prod / "backup.key").read_bytes():
        return {}
    [kept] = [file for file in day.prod.glob("backup.key.*") if file.read_bytes() == passphrase]
    return dict.fromkeys(["prod/backup.key", "/etc/raftkv/backup.key"], f"prod/{kept.name}")


@runbook("backup.md", "Restore")
def restore(day, page, replacements=()):
    page.replacements = dict(replacements)
    page.step("Verify the backup").run()
    page.step("move the data").run_on(machine for machine in day.machines if machine.has_data)
    start = page.step("Start every node")
    set_up_lost_machines(day)
    start.run_on(day.machines)
    page.step("The nodes read the backup").run(replacing=CONFIRMED)
    page.step("after a restore")
    after_restore(day)


def restore_moment(day, location, moment, passphrase):
    source = f"{location} --at '{moment}'"
    if location != day.location:  # without --log, the restore refuses, and prints that option
        refusal = day.terminal.raftkv("backup", "verify", day.path_of(location), "--key-file", "prod/backup.key")[1]
        restore_manually(day, f"{source} {re.search(r'--log [a-z]+-log-[-0-9a-f]+', refusal)[0]}", passphrase)
    elif _with_passphrase(day, passphrase):
        restore_manually(day, source, passphrase)
    else:
        restore(day, {"s3://backups/raftkv": source})


@runbook("backup.md", "Restore a manual backup")
def restore_manually(day, page, source, passphrase):
    n1, *others = day.shuffled()
    page.replacements = examples(n1=n1) | _with_passphrase(day, passphrase) | {"/backups/monday": source}
    page.step("Verify the backup").run()
    page.step("move the data").run_on(machine for machine in day.machines if machine.has_data)
    page.step("Set up a new machine")
    set_up_lost_machines(day)
    page.step("restore it there").run(n1)
    page.step("lacks n1's address")
    for machine in others:
        settings = settings_in(machine.toml)
        if n1.peer not in str([settings.get("cluster"), settings.get("join")]):
            machine.edit_settings(r"(?ms)^join = .*?\n|^\[cluster].*", f'join = "{n1.peer}"\n')
    page.step("Start n1, and then each other node").run_on([n1, *others])
    day.wait_for_voters()
    page.step("repeat any later")
    if day.location != FIRST_LOCATION:
        change_location(day, day.location)
    page.step("after a restore")
    after_restore(day)


@runbook("backup.md", "After a restore")
def after_restore(day, page, prunes=False):
    """A later procedure may go back to an earlier moment, so only the procedure `prune` deletes backups."""
    page.step("Users, passwords and permissions").run()
    page.step("Restart programs")
    page.step("Check the cluster")
    check_the_cluster(day)
    page.step("Once you trust the data").run_with([{"prod/backup.key": "prod/backup.key --yes"}] if prunes else [])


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
