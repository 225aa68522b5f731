"""The top `conftest.py` of an unpacked release. It applies `expected_failures.toml`."""

import configparser
import re
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path
from unittest import mock

import moved
import pytest
import structlog

TREE = Path(__file__).resolve().parent
LISTED = tomllib.loads((TREE / "expected_failures.toml").read_text(encoding="utf-8"))
_setup = configparser.ConfigParser()
_setup.read(TREE / "setup.cfg", encoding="utf-8")
RELEASE = _setup["metadata"]["version"]
REPEATED = set((TREE / "repeated.txt").read_text(encoding="utf-8").split())
ERROR_CODE = re.compile(r"\^?[A-Z]{3,}(?![a-z_])")
moved.provide(RELEASE, TREE / "source")


def pytest_configure(config):
    """Declare a marker that the first release lacks."""
    config.addinivalue_line("markers", "exhaustive: too slow for this run")


@pytest.fixture(autouse=True)
def _any_wording():
    """Let `pytest.raises` check only the type and the code of an error, because its wording may change in any release."""
    strict = pytest.raises

    def raises(*arguments, match=None, **named):
        if isinstance(match, str) and "|" not in match and (code := ERROR_CODE.match(match)):
            named["match"] = code[0]
        return strict(*arguments, **named)

    with mock.patch.object(pytest, "raises", raises):
        yield


@pytest.fixture(autouse=True)
def _reset_logging():
    """Keep one test's configuration of structlog from sending the events of later tests to standard output."""
    yield
    structlog.reset_defaults()


def reason_in(section, test):
    """Why `section` lists a test or a file; None if it does not."""
    name = f"{RELEASE} {test.removeprefix('tests/')}"
    matching = (why for why, patterns in LISTED[section].items() if any(fnmatchcase(name, one) for one in patterns))
    return next(matching, None)


def pytest_ignore_collect(collection_path):
    """Leave out the files that cannot be imported."""
    return True if reason_in("not_public", collection_path.relative_to(TREE).as_posix()) else None


def pytest_collection_modifyitems(config, items):
    """Require the listed tests to fail, and skip those of what is not public."""
    repeated = {item for item in items if item.nodeid.partition("[")[0] in REPEATED}
    config.hook.pytest_deselected(items=[*repeated])
    items[:] = [item for item in items if item not in repeated]
    for item in items:
        if reason := reason_in("corrected", item.nodeid) or reason_in("broken", item.nodeid):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))
        elif reason := reason_in("not_public", item.nodeid):
            item.add_marker(pytest.mark.skip(reason=reason))


def pytest_collection_finish():
    """Keep FCALL out of the random comparison with Redis, which takes its commands from today's table."""
    if differences := sys.modules.get("tests.conformance.differences"):
        differences.NOT_SENT.update(dict.fromkeys(("fcall", "fcall_ro"), "of two errors, raftkv reports numkeys first"))
