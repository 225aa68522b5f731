"""A pytest plugin for `make test`: each xdist worker collects and runs only its own folders.

xdist's own schedulers need every worker to collect every test, which takes much of a run of quick tests. They remain in
use for a run that names paths or has `--last-failed`, because that collects little.

Invariant: each folder and test module in `tests/` belongs to exactly one worker, and a run that leaves any unfinished
fails.
"""

from collections import Counter, deque
from contextlib import suppress
from dataclasses import dataclass, field

import pytest

WEIGHTS = {
    "node": 22, "kv": 14, "objects": 12, "cli": 10, "fs": 6, "e2e": 6, "embedded": 4, "server": 4, "storage": 4,
    "admin": 3, "client": 3, "backup": 2, "codec": 2, "coordination": 2, "fuzz": 2, "raft": 2, "benchmarks": 1,
    "documents": 1, "tasks": 1, "tls": 1,
}  # fmt: skip
"""Each folder's percentage of the tests' time, as `PYTEST_ARGS=-v` prints it. It affects only the workers' balance."""
DEFAULT_WEIGHT = 0.2
BATCH = 20
"""A worker gets this many tests at a time, so that it stops soon after another one's failure under `-x`."""


def divide(names, count):
    """Divide folders into `count` lists of similar weight."""
    weights = {name: WEIGHTS.get(name, DEFAULT_WEIGHT) for name in sorted(names)}
    lists = [[] for _ in range(count)]
    for name in sorted(weights, key=weights.get, reverse=True):
        lightest = min(lists, key=lambda folders: sum(map(weights.get, folders)))
        lightest.append(name)
    return lists


def pytest_xdist_setupnodes(config, specs):
    names_paths = config.args_source is not pytest.Config.ArgsSource.TESTPATHS
    if config.getoption("dist") == "worksteal" and not names_paths and not config.getoption("lf", False):
        config.pluginmanager.register(FolderScheduler(config, len(specs)))


def pytest_ignore_collect(collection_path, config):
    folders = getattr(config, "workerinput", {}).get("folders")
    if folders is not None and collection_path.parent == config.rootpath / "tests":
        return collection_path.name not in folders or None
    return None


@dataclass
class Shard:
    """The folders of one worker, and the ids of their tests. `unsent` and `sent` hold indexes of unfinished tests."""

    folders: list[str]
    ids: list[str] | None = None
    unsent: deque[int] = field(default_factory=deque)
    sent: deque[int] = field(default_factory=deque)


class FolderScheduler:
    """Implements xdist's `Scheduling`, which calls a worker a node. A crashed worker's replacement takes its shard."""

    def __init__(self, config, count):
        self._config = config
        paths = (config.rootpath / "tests").iterdir()
        names = [path.name for path in paths if path.is_dir() or any(map(path.match, config.getini("python_files")))]
        self._shards = [Shard(folders) for folders in divide(names, count)]
        self._unassigned = deque(self._shards)
        self._shard_of = {}
        self._collected = set()
        self._seconds = Counter()
        self.nodes = []

    # pytest's hooks

    def pytest_xdist_make_scheduler(self):
        return self

    def pytest_configure_node(self, node):
        self._shard_of[node] = self._unassigned.popleft()
        node.workerinput["folders"] = self._shard_of[node].folders

    def pytest_testnodedown(self, node, error):
        if error is not None:
            self._unassigned.append(self._shard_of[node])

    @pytest.hookimpl(wrapper=True)
    def pytest_runtestloop(self, session):
        self._session = session
        result = yield
        if self.has_pending or not self.collection_is_completed:
            raise session.Interrupted("workers have crashed, so some tests did not run")
        return result

    def pytest_runtest_logreport(self, report):
        self._seconds[report.fspath.split("/")[1]] += report.duration

    def pytest_terminal_summary(self, terminalreporter):
        if self._config.get_verbosity() > 0 and (total := self._seconds.total()):
            parts = [f"{name} {seconds / total:.1%}" for name, seconds in self._seconds.most_common()]
            terminalreporter.write_line(f"time by folder: {', '.join(parts)}")

    # xdist's scheduler interface

    @property
    def collection_is_completed(self):
        return all(shard.ids is not None for shard in self._shards)

    @property
    def has_pending(self):
        return any(shard.unsent or shard.sent for shard in self._shards)

    @property
    def tests_finished(self):
        return self.collection_is_completed and not self.has_pending

    def add_node(self, node):
        self.nodes.append(node)

    def add_node_collection(self, node, collection, group_names=None):
        shard = self._shard_of[node]
        if shard.ids is None:
            shard.ids = list(collection)
            shard.unsent.extend(range(len(collection)))
        elif shard.ids != list(collection):
            raise self._session.Interrupted("the replacement of a crashed worker has collected other tests")
        self._collected.add(node)

    def schedule(self):
        # xdist takes one worker's count for the total, both in the session and in its status line.
        total = self._session.testscollected = sum(len(shard.ids) for shard in self._shards)
        terminal = self._config.pluginmanager.get_plugin("terminalreporter")
        erase = "\r\x1b[K" if terminal.isatty else ""
        terminal.write_line(f"{erase}collected {total} items in {len(self._shards)} workers")
        for node in self._collected:
            self._send_tests(node)

    def mark_test_complete(self, node, item_index, duration=0):
        self._shard_of[node].sent.remove(item_index)
        self._send_tests(node)

    def remove_node(self, node):
        """Return the id of the test in which the worker has crashed, if any."""
        if node in self.nodes:
            self.nodes.remove(node)
        self._collected.discard(node)
        shard = self._shard_of[node]
        if not shard.sent:
            return None
        crashed = shard.sent.popleft()
        shard.unsent.extendleft(reversed(shard.sent))
        shard.sent.clear()
        return shard.ids[crashed]

    def _send_tests(self, node):
        shard = self._shard_of[node]
        if node.shutting_down or len(shard.sent) > BATCH:
            return
        batch = [shard.unsent.popleft() for _ in range(min(BATCH, len(shard.unsent)))]
        shard.sent += batch
        with suppress(OSError):  # the worker has crashed, and `remove_node` will take the batch back
            node.send_runtest_some(batch)
        if not shard.unsent:
            node.shutdown()  # a worker runs its last test only once it knows that none follows
