"""docs/operations/bad-release.md"""

from tests.game_day.ledger import USER
from tests.game_day.runbook import runbook


@runbook("bad-release.md", "Take keys out of the backup")
def take_keys(day, page, moment):
    """The top of the page explains the variables, and says to add `--key-file`."""
    page.replacements = {
        '"$BACKUPS"': f"{day.location} --key-file prod/backup.key",
        "$GOOD": str(moment),
        "--match prices": f"--match '{USER}:*'",
        "prices.jsonl": f"keys-{next(day.numbers)}.jsonl",
    }
    page.step("raftkv backup export").run()
    page.step("raftkv import").run()
