"""A pytest plugin that runs time slices of test files, as the process at the other end of `--requests` asks.

It imports a file only when the file gets its first slice, because collecting all tests would take much of the budget.
A test that has begun always runs to its end, so that a test which hangs fails instead of counting as not reached.
"""

import gc
import os
from collections import Counter
from multiprocessing.connection import Connection
from time import monotonic

from _pytest.runner import collect_one_node

from tests.tiers import ROTATION


def pytest_addoption(parser):
    parser.addoption("--requests", type=int, metavar="FD", help="the connection on which time slices are assigned")


def pytest_configure(config):
    os.set_inheritable(config.getoption("requests"), False)
    config.pluginmanager.register(Worker(Connection(config.getoption("requests"))))


def interleave(items):
    """Put one case of each test function first, then a second case of each, and so on. The rotation picks the start."""
    start = ROTATION % len(items) if items else 0
    counts, ranks = Counter(), {}
    for item in items[start:] + items[:start]:
        function = item.nodeid.partition("[")[0]
        ranks[item] = counts[function]
        counts[function] += 1
    return sorted(ranks, key=ranks.get)


class _Successor:
    """Stands for the next test. pytest asks for its parents at the teardown, and keeps only their fixtures."""

    def __init__(self, session, item, has_time):
        self._session, self._item, self._has_time = session, item, has_time
        self.follows = False

    def listchain(self):
        self.follows = self._item is not None and self._has_time()
        return self._item.listchain() if self.follows else [self._session]


class Worker:
    def __init__(self, connection):
        self._connection = connection
        self._children, self._items = {}, {}
        self._first_setup_s, self._failed = None, []

    def pytest_collection(self, session):
        self._top = session.ihook.pytest_collect_directory(path=session.config.rootpath / "tests", parent=session)
        return True

    def pytest_runtestloop(self, session):
        while request := self._connection.recv():
            name, done, slice_s, left_s = request
            self._failed, end = [], monotonic() + left_s
            items = [item for item in self._collect(session, name) if item.nodeid not in done]
            ran = self._run(session, items, slice_s, end)
            self._connection.send((ran, len(items) - len(ran), self._failed))
        return True

    def pytest_runtest_logreport(self, report):
        if self._first_setup_s is None:
            self._first_setup_s = report.duration
        self.pytest_collectreport(report)

    def pytest_collectreport(self, report):
        if report.failed:
            self._failed.append(report.nodeid)

    def _run(self, session, items, slice_s, end):
        """Run tests until the slice has ended. The first setup is free, because it may start the file's cluster."""
        ran, began, self._first_setup_s = [], monotonic(), None

        def has_time():
            return monotonic() < min(end, began + self._first_setup_s + slice_s)

        for item, following in zip(items, [*items[1:], None], strict=False):
            successor = _Successor(session, following, has_time)
            session.testscollected += 1
            item.ihook.pytest_runtest_protocol(item=item, nextitem=successor)
            ran.append(item.nodeid)
            if not successor.follows:
                break
        return ran

    def _collect(self, session, name):
        if name not in self._items:
            module = self._module(session.config.rootpath / name)
            items = list(session.genitems(module)) if module else []
            session.config.hook.pytest_collection_modifyitems(session=session, config=session.config, items=items)
            self._items[name] = interleave(items)
            gc.freeze()  # as after an ordinary collection
        return self._items[name]

    def _module(self, path):
        """Return the file's node, or None if a `conftest.py` above it has failed or excludes it."""
        node = self._top
        while node and node.path != path:
            if node not in self._children:
                report = collect_one_node(node)
                node.ihook.pytest_collectreport(report=report)
                self._children[node] = report.result
            node = next((child for child in self._children[node] if path.is_relative_to(child.path)), None)
        return node
