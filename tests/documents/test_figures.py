"""The documents quote the published benchmark run correctly."""

import re

import pytest

from tests.documents.figures import PAGES, ROOT, Quote, quotes, rounded, updated


@pytest.mark.parametrize("page", PAGES)
def test_the_figures_are_those_of_the_published_run(page):
    text = (ROOT / page).read_text(encoding="utf-8")
    assert text.splitlines() == updated(page).splitlines(), "run `python -m tests.documents.figures`"


@pytest.mark.parametrize(("page", "heading"), [("README.md", "Performance"), ("docs/performance.md", "Results")])
def test_every_row_of_results_is_compared(page, heading):
    text = (ROOT / page).read_text(encoding="utf-8")
    section = text.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    rows = re.findall(r"(?m)^\| .*$(?!\n\|-)", section)
    patterns = [quote.pattern for quote in quotes(page)]
    assert rows
    unchecked = [row for row in rows if not any(pattern.fullmatch(row) for pattern in patterns)]
    assert unchecked == [], "add these rows to tests/documents/figures.py"


def test_wrong_figures_and_marks_are_replaced():
    quote = Quote("64 clients: {} and {}.", 1234.4, "5.00*")
    assert quote.update("With 64 clients: 99†\nand 5.00. More.") == "With 64 clients: 1,200\nand 5.00*. More."


def test_a_figure_has_two_significant_digits():
    values = 0, 0.324, 1.96, 9.96, 36.9, 14_128, 4_296_612
    assert [*map(rounded, values)] == ["0", "0.32", "2.0", "10", "37", "14,000", "4,300,000"]


def test_a_reworded_passage_fails_instead_of_going_unchecked():
    with pytest.raises(AssertionError, match="0 times"):
        Quote("takes {} ms", 1).update("takes 1.00 s")
