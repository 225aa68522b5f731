"""Records logs of version 2 or later, with the replies, the cost and the digest after each entry.

The entries are those that the release's own tests apply. Each candidate log is replayed here without the tests' patches,
shortest first, and is kept up to the last entry that executes a line of the state machine that no kept log has executed.
"""

import os
import random
import subprocess
import sys
import tempfile
import zlib
from unittest import mock

import msgspec

from raftkv.errors import RaftkvError
from raftkv.kv.batch import decode_batch
from raftkv.kv.commands.locks import LocalWait
from raftkv.kv.commands.table import _CLASSES, decode_applied
from raftkv.kv.limits.cost_limits import Budget
from raftkv.kv.replies import encode_replies
from raftkv.kv.state_machine import KvMachine
from raftkv.kv.versions import MACHINE_VERSION
from raftkv.sim.env.disk import SimDisk
from raftkv.sim.env.store import ModelStore
from tests.compat.recordings import Step, abridged, save_logs

TESTS = (
    "tests/kv",
    "tests/server/lua",
    "tests/node/router",
    "tests/tasks",
    "tests/coordination",
    "tests/sim/workloads",
)
MAX_LINES_PER_LOG = 1_500_000
"""A log ends once it has executed so many lines, which keeps the replay quick."""
MAX_COMPRESSED_BYTES = 100_000
"""Larger candidates are left out: megabytes of random data would stay in the repository for good."""


def harvest(tests, marks):
    """The distinct logs of the release's tests, each with the name of a test that applied it."""
    with tempfile.NamedTemporaryFile() as file:
        command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.compat.old.harvest", "-m", marks, *tests]
        subprocess.run(command, env=os.environ | {"HARVEST": file.name}, check=False)
        found = {}
        for line in file:
            name, log = msgspec.json.decode(line, type=tuple[str, tuple[tuple[int, bool, bytes | None], ...]])
            if len(zlib.compress(msgspec.msgpack.encode(log))) <= MAX_COMPRESSED_BYTES:
                found.setdefault(log, name)
    return found


class Lines:
    """Collects the lines of `raftkv/kv` that run while it is entered, and the classes of the commands."""

    def __init__(self):
        self.seen, self.count = set(), 0

    def __enter__(self):
        sys.settrace(self._call)

    def __exit__(self, *_):
        sys.settrace(None)

    def _call(self, frame, *_):
        if "/raftkv/kv/" not in frame.f_code.co_filename:
            return None
        if type(owner := frame.f_locals.get("self")) in _CLASSES:
            self.seen.add(type(owner))
        return self._line

    def _line(self, frame, *_):
        self.count += 1
        self.seen.add((frame.f_code.co_filename, frame.f_lineno))
        return self._line


def session_batches(holder):
    """Those of a batch or of its result. Release 0.2.0 calls them groups."""
    return holder.groups if MACHINE_VERSION == 2 else holder.session_batches


def classes_in(batch):
    """The classes of the commands in a batch."""
    try:
        return [
            type(command)
            for group in session_batches(batch)
            for command in decode_applied(group.commands, MACHINE_VERSION)
        ]
    except Exception:  # some tests apply malformed commands
        return []


def replay(log, lines, budget_place):
    """Yield a step for each entry of `log`, until one cannot be applied."""
    machine, budgets = KvMachine(ModelStore(SimDisk(random.Random(0)), "store")), []
    if MACHINE_VERSION >= 10:  # by default, such a machine omits long replies
        machine.local.keeps_reply = lambda *reply: True
    with mock.patch.object(*budget_place, side_effect=lambda: budgets.append(Budget()) or budgets[-1]):
        for index, (term, is_batch, payload) in enumerate(log, 1):
            if not is_batch:
                machine.apply_empty(index, term, payload)
                yield Step(term, False, payload, [], [], machine.digest)
                continue
            budgets.clear()
            try:
                with lines:
                    groups = session_batches(machine.apply(index, term, payload))
            except RaftkvError:
                return
            results = [
                (g.session, g.first, g.problem, [abridged(encode_replies([reply])) for reply in g.replies])
                for g in groups
            ]
            names = [kind.__name__ for kind in classes_in(decode_batch(payload))[:20]]
            yield Step(term, True, payload, names, results, machine.digest, budgets[-1].load if budgets else None)


def record(directory, budget_place, tests=TESTS, long_tests=()):
    """Write the logs, and check that they contain every write that the version added.

    `budget_place` is the object and the attribute from which an entry of that version takes its `Budget`.
    Tests that are marked as long run only in the files `long_tests`.
    """
    candidates = harvest(tests, "not long")
    if long_tests:
        candidates |= harvest(long_tests, "long and not exhaustive")
    kept, covered = [], set()
    for log, name in sorted(candidates.items(), key=lambda item: (len(msgspec.msgpack.encode(item[0])), item[1])):
        lines, steps, needed = Lines(), [], 0
        for step in replay(log, lines, budget_place):
            steps.append(step)
            if step.load is not None:  # an entry of the release's own version
                found = lines.seen | {*classes_in(decode_batch(step.payload))}
                needed = needed if found <= covered else len(steps)
                covered |= found
            lines.seen.clear()
            if lines.count > MAX_LINES_PER_LOG:
                break
        if needed:
            kept.append((name, steps[:needed]))
    kinds = {kind for kind in _CLASSES if kind.since_version == MACHINE_VERSION and not issubclass(kind, LocalWait)}
    (directory / "logs").mkdir(exist_ok=True)
    save_logs(directory / "logs" / "tests.msgpack.xz", kept)
    if missing := {kind for kind in kinds - covered if kind.kind.value == "write"}:
        sys.exit(f"no log contains {sorted(kind.__name__ for kind in missing)}")
