"""Takes the commands for the deployment files from the operators' pages."""

import re
import textwrap
from pathlib import Path

PAGES = Path(__file__).parents[2] / "docs/operations"


def _blocks(page, heading):
    """Return the `sh` blocks below a heading of the second level, without the indentation of their list items."""
    text = (PAGES / f"{page}.md").read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    found = [textwrap.dedent(block) for block in re.findall(r"(?ms)^ *```sh\n(.*?)^ *```", section)]
    assert found, f"{page}.md has no commands below {heading!r}"
    return found


def procedure(page, heading):
    """Return all commands below a heading, as one script."""
    return "".join(_blocks(page, heading))


def step(page, heading, words):
    """Return the only block below a heading that contains `words`."""
    [block] = [block for block in _blocks(page, heading) if words in block]
    return block


def restore_command(source):
    """Return the runbook's command that restores n1, for an unencrypted backup at `source`."""
    command = step("backup", "Restore a manual backup", "backup restore").replace("/backups/monday", source)
    return re.sub(r" --key-file \S+", "", command)
