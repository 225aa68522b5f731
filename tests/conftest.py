"""Options of the whole suite. pytest reads this file before it parses the command line only when tests/ or a path in it is named,
or when `testpaths` leads here."""

import gc
import os
import shutil
import sys
from collections import defaultdict
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
import structlog

from tests.e2e.forked_nodes import stop_servers
from tests.kv.redis_server import RedisServer
from tests.server_sim.marked.items import replace_simulated
from tests.skips import refuse_unlisted, summarize
from tests.tiers import ROTATION, is_listed_as_long, part, sample_of

# As in the Makefile: without cached bytecode, every program that a test starts would compile the product again.
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
sys.dont_write_bytecode = False


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare the suite's options."""
    parser.addoption("--part", type=part, metavar="K/N", help="run every Nth of the selected cases, from the Kth on")
    parser.addoption(
        "--rewrite", action="store_true", help="write the output of today into the golden traces instead of comparing"
    )


def pytest_configure(config: pytest.Config) -> None:
    """Declare the markers that sort tests into `make test`, `make test-slow` and `make torture`."""
    config.addinivalue_line("markers", "long: takes over 0.1 s (a few seconds if it guards safety on a virtual clock)")
    config.addinivalue_line("markers", "exhaustive: runs in `make test-all`; the release check runs a sample")
    config.addinivalue_line("markers", "simulated: runs on a virtual clock and network; counts as long")
    config.addinivalue_line("markers", "unsampled: set on the cases outside a sample; they run only in `make test-all`")
    config.addinivalue_line(
        "markers", "sample(count): only `count` evenly spaced cases run as usual; the others are exhaustive"
    )


def pytest_report_header() -> list[str]:
    """Say how to repeat this run's samples."""
    return [f"samples: TEST_ROTATION={ROTATION}"] if ROTATION else []


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Spare `make test` the import of the modules that it would deselect."""
    if config.getoption("markexpr") == "not long" and collection_path.is_relative_to(config.rootpath):
        return is_listed_as_long(collection_path.relative_to(config.rootpath).as_posix()) or None
    return None


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> Generator[None, object, object]:
    """Add markers before `-m` selects by them, and divide what it has selected."""
    _mark_tiers(items)
    result = yield
    if config.getoption("part"):
        _keep_part(config, items)
    replace_simulated(config, items)
    return result


def _keep_part(config: pytest.Config, items: list[pytest.Item]) -> None:
    kept = set(items[config.getoption("part")])
    config.hook.pytest_deselected(items=[item for item in items if item not in kept])
    items[:] = [item for item in items if item in kept]


def _mark_tiers(items: list[pytest.Item]) -> None:
    """Mark the cases outside a test's sample as exhaustive, and every exhaustive, simulated or listed test as long."""
    sampled = defaultdict(list)
    for item in items:
        if marker := item.get_closest_marker("sample"):
            sampled[item.parent, item.originalname, marker.args[0]].append(item)
    for (_, _, count), cases in sampled.items():
        kept = sample_of(len(cases), count)
        for place, case in enumerate(cases):
            if place not in kept:
                case.add_marker(pytest.mark.exhaustive)
                case.add_marker(pytest.mark.unsampled)
    for item in items:
        if any(map(item.get_closest_marker, ("exhaustive", "simulated"))) or is_listed_as_long(item.nodeid):
            item.add_marker(pytest.mark.long)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the collected tests from garbage collection, because they live until the end of the run."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Fail a test that CI should not skip."""
    return refuse_unlisted((yield))


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Fail a module that CI should not skip."""
    return refuse_unlisted((yield))


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish() -> None:
    """End the fork servers of the test nodes, after the fixtures that an interrupted run still has to close."""
    stop_servers()


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Say in one line what to install for the skipped tests."""
    if skipped := terminalreporter.stats.get("skipped"):
        terminalreporter.write_line(summarize([report.longrepr[2] for report in skipped]), yellow=True)


@pytest.fixture(scope="session", autouse=True)
def _hide_test_variables() -> Iterator[None]:
    """Hide the suite's own variables from the product, which would warn of unknown settings. Test modules read them on import."""
    with pytest.MonkeyPatch.context() as patch:
        for name in ("RAFTKV_VECTORS", "RAFTKV_STORMS", "RAFTKV_SEQUENCES"):
            patch.delenv(name, raising=False)
        yield


@pytest.fixture(autouse=True)
def _reset_logging() -> Iterator[None]:
    """Undo a test's configuration of structlog, which even `capture_logs` leaves behind.

    Otherwise, the nodes of later tests would log to standard output, in the middle of a command's JSON.
    """
    yield
    structlog.reset_defaults()


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RedisServer]:
    """A real redis-server for all tests of a module, which are skipped where none is installed."""
    if shutil.which("redis-server") is None:
        pytest.skip("redis-server is not installed")
    made = RedisServer(tmp_path_factory.mktemp("redis"))
    yield made
    made.close()


@pytest.fixture(scope="module")
def own_logging() -> Iterator[None]:
    """For modules that run nodes in the process of the tests: structlog as in a program that has not configured it, and as it was after
    that."""
    before = structlog.get_config() if structlog.is_configured() else None
    structlog.reset_defaults()
    yield
    structlog.reset_defaults()
    if before is not None:
        structlog.configure(**before)
