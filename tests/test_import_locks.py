"""Threads may use raftkv for the first time at once, because all imports take their locks in one order.

A thread holds a module's lock while it imports the module's package, and then whatever the module imports. If those waits
can form a cycle, one of the threads gets Python's `_DeadlockError`, or a module that is only partly initialized.
"""

import graphlib
import json
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.long

IMPORTED_BY_THEIR_PACKAGE = {
    "raftkv.support.lazy",
    "raftkv.objects.syncobj.hidden_modules",
    "raftkv.objects.syncobj.module_aliases",
    "raftkv.testing.hooks",
}
"""Private modules that no thread can reach before their package has imported them."""
APPLICATION_LAYER = {"aio", "client", "coordination", "embedded", "fs", "objects", "pytest_plugin", "tasks", "testing"}


@pytest.fixture(scope="module")
def imports():
    command = [sys.executable, "-m", "tests.import_graph"]
    return json.loads(subprocess.check_output(command, cwd=Path(__file__).parent.parent))


def is_ours(name):
    return name.partition(".")[0] == "raftkv"


def packages_of(name):
    parts = name.split(".")
    return [".".join(parts[:length]) for length in range(1, len(parts))]


def load(name, imports, loaded, on_import=lambda importer, name: None):
    """Add to `loaded` the modules that importing `name` runs, in Python's order."""
    for module in (*packages_of(name), name):
        if module not in loaded:
            loaded.add(module)
            for imported in imports.get(module, ()):
                on_import(module, imported)
                load(imported, imports, loaded, on_import)
    return loaded


def test_the_locks_of_our_modules_have_no_cycle(imports):
    """A package exports the names of its modules with `lazy_exports`."""
    waits = graphlib.TopologicalSorter()
    for module in filter(is_ours, imports):
        own = {module, *packages_of(module)}  # they have been imported, or this thread holds their locks
        waits.add(module, *(name for name in imports[module] if is_ours(name) and name not in own))
        if module not in IMPORTED_BY_THEIR_PACKAGE:
            waits.add(module, *packages_of(module))
    waits.prepare()
    assert "raftkv.client.aio" in imports["raftkv.embedded.run"], "lazy names count"


@pytest.mark.parametrize("private", sorted(IMPORTED_BY_THEIR_PACKAGE))
def test_a_module_that_its_package_imports_is_used_only_inside_it(imports, private):
    users = [module for module, imported in imports.items() if private in imported]
    importers = [package for package in packages_of(private) if package in users]
    assert importers
    package = importers[-1]
    assert [module for module in users if package not in (module, *packages_of(module))] == []


def test_no_first_use_enters_a_library_through_a_module_that_its_package_imports(imports):
    """Write `from msgspec import structs` instead of `from msgspec.structs import replace` in the modules that it names."""
    by_package = {}
    findings = set()

    def check(importer, name):
        if is_ours(importer) and not is_ours(name):
            for package in set(packages_of(name)) - loaded:
                if package not in by_package:
                    by_package[package] = load(package, imports, set())
                if by_package[package] & ({name, *packages_of(name)} - {package, *packages_of(package)}):
                    findings.add(f"{importer} imports {name} before {package}")

    for first in imports:
        if is_ours(first) and APPLICATION_LAYER.intersection(first.split(".")[1:2]):
            loaded = set()
            load(first, imports, loaded, check)
    assert findings == set()
