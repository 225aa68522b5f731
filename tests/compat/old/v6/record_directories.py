"""Records what release 0.5.0 did, now with chunked strings, and also new kinds of keys and a long journal."""

import sys
from pathlib import Path
from uuid import UUID

import raftkv
from tests.compat import programs, tagged
from tests.compat.nodes import free_address
from tests.compat.old.directories import record
from tests.compat.old.v5.record_directories import WRITERS

EDITS = 300


def later_keys(directory):
    """A dict and a set with None, dates and floats as keys, and dicts of `Counter` and `OrderedDict`."""
    with raftkv.Node(directory / "n1", client=None, peer=free_address()) as node:
        raftkv.ReplicatedDict(node, "dict").update((key, repr(key)) for key in tagged.LATER_KEYS)
        raftkv.ReplicatedSet(node, "set").update(tagged.LATER_KEYS)
        for name, (kind, value) in tagged.MAPPINGS.items():
            raftkv.ReplicatedDict(node, name, kind)["value"] = value
    return {}


def long_journal(directory):
    """A machine with 3 MB of journal and no snapshot of it, because one would have lost the types in its state."""
    with raftkv.Node(directory / "n1", client=None, peer=free_address()) as node:
        with programs.Wiki.replicated(node, "wiki") as wiki:
            for number in range(EDITS):
                wiki.edit(number % 3, UUID(int=number), "text " * 2_000)
            pages = wiki.describe()
        assert node.client.xlen("wiki") >= EDITS
    return {"edits": EDITS, "pages": pages}


if __name__ == "__main__":
    record(Path(sys.argv[1]), (long_journal, later_keys, *WRITERS))
