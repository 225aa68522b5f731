"""Checks that the release loads the typed snapshot of a `Wiki`, and replays its call history. Takes URL PAGES EDITS."""

import sys
from uuid import UUID

import raftkv
from tests.compat import programs
from tests.compat.nodes import DEADLINE_S

if __name__ == "__main__":
    url, pages, edits = sys.argv[1:]
    with raftkv.connect(url, timeout=DEADLINE_S) as client:
        with programs.Wiki.replicated(client, "wiki") as wiki:
            assert wiki.describe() == pages
        with programs.EditedWiki.replicated(client, "wiki", accept_changes=True) as wiki:
            assert wiki.edit(0, UUID(int=0), "") == 2 * (int(edits) + 1)
