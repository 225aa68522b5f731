"""docs/operations/history.md"""

import re

from tests.game_day.ledger import USER
from tests.game_day.runbook import runbook


@runbook("history.md", "Undoing one write")
def undo_write(day, page):
    writes = page.step("Find the position of the write").run(replacing={"user:*": f"{USER}:*"})
    position = re.findall(r"(?m)^(\S+) .* FLUSHALL", writes)[-1]
    plan = page.step("Read the plan").run(replacing={"13.1": position})
    page.step("Run the command in the last line")
    day.terminal.run(plan.splitlines()[-1].replace(f"{day.root}/", ""))  # the terminal refuses absolute paths
    page.step("Check the exit code")
