"""A pytest plugin that saves the entries that the release's own tests apply, as candidates for `logs`."""

import os
from pathlib import Path

import msgspec
import pytest

from raftkv.kv.state_machine import KvMachine

MAX_ENTRIES = 600
MAX_BYTES = 4 << 20


@pytest.fixture(autouse=True)
def _harvest(request):
    """Save each log that the test applies from an empty state."""
    logs = {}

    def note(machine, index, entry):
        _, log = logs.setdefault(id(machine._store), (machine._store, []))
        if index == len(log) + 1 and index <= MAX_ENTRIES:
            log.append(entry)

    def apply_in_slices(machine, index, term, payload, original=KvMachine.apply_in_slices):
        note(machine, index, (term, True, payload))
        return original(machine, index, term, payload)

    def apply_empty(machine, index, term, configuration=None, original=KvMachine.apply_empty):
        note(machine, index, (term, False, configuration))
        return original(machine, index, term, configuration)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(KvMachine, "apply_in_slices", apply_in_slices)
        patch.setattr(KvMachine, "apply_empty", apply_empty)
        yield
    with Path(os.environ["HARVEST"]).open("ab") as file:
        for log in sorted({tuple(log) for _, log in logs.values() if log}, key=len)[-20:]:
            if sum(len(payload or b"") for *_, payload in log) <= MAX_BYTES:
                file.write(msgspec.json.encode((request.node.nodeid, log)) + b"\n")
