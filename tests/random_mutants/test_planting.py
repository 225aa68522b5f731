"""A fault reaches the code that has already been imported, and every area still has its files."""

import importlib
import sys
from pathlib import Path

from tests.random_mutants.areas import AREAS, ROOT
from tests.random_mutants.planting import load_functions, plant

SOURCE = """
class Counter:
    @property
    def value(self):
        return self._value

    @value.setter
    def value(self, value):
        self._value = value + 1
"""


def test_a_fault_changes_a_loaded_function_and_no_file(tmp_path, monkeypatch):
    path = Path("planted_counter.py")
    (tmp_path / path).write_text(SOURCE)
    monkeypatch.syspath_prepend(tmp_path)
    counter = importlib.import_module(path.stem).Counter()
    functions = load_functions([path])[path]
    del sys.modules[path.stem]
    plant(functions, "Counter.value", SOURCE.replace("+ 1", "- 1"))
    counter.value = 5
    assert counter.value == 4
    assert (tmp_path / path).read_text() == SOURCE


def test_every_path_of_an_area_exists():
    patterns = [pattern for area in AREAS.values() for pattern in (*area.sources, *area.tests)]
    assert [pattern for pattern in patterns if not any(ROOT.glob(pattern))] == []
