"""Tables fit a terminal, and keep their released layout in a pipe."""

import pytest
from rich.cells import cell_len

from raftkv_cli import output


@pytest.mark.parametrize("columns", [1, 2, 5, 14])
@pytest.mark.parametrize("cell", ["x", "x" * 200, "x x " * 30, "界x" * 30])
def test_a_table_fits_and_loses_nothing(columns, cell, monkeypatch, capsys):
    """Long cells are wrapped, and many columns become a list."""
    monkeypatch.setattr(output, "terminal_width", lambda: 80)
    output.print_table([f"column{number}" for number in range(columns)], [[cell] * columns] * 2)
    text = capsys.readouterr().out
    assert max(map(cell_len, text.splitlines())) <= 80
    assert text.count("x") == 2 * columns * cell.count("x")


@pytest.mark.parametrize(("width", "headings"), [(None, "ABC"), (200, "ABC"), (80, "AB"), (40, "A")])
def test_optional_columns_are_omitted_only_as_needed(width, headings, monkeypatch, capsys):
    """A pipe has no width, and gets them all."""
    monkeypatch.setattr(output, "terminal_width", lambda: width)
    output.print_table("abc", [["x" * 30] * 3], optional="cb")
    assert capsys.readouterr().out.splitlines()[0].split() == list(headings)
