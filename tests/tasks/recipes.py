"""The recipes of the tasks guide, so that the tests run the code that readers see."""

import re

from tests.tasks.worker_processes import ROOT


def recipe(word):
    """Return the guide's only fragment that contains `word`."""
    fragments = re.findall(r"(?ms)^```py\n(.*?)^```$", (ROOT / "docs/guides/tasks.md").read_text(encoding="utf-8"))
    [found] = [each for each in fragments if word in each]
    return found
