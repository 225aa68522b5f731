"""Render a run as one HTML file that opens with a summary and contains its plots."""

from base64 import b64encode
from collections.abc import Iterable, Sequence
from html import escape
from pathlib import Path

from raftkv_bench.report import FAILED, NOTATION, WARNINGS, Section, heading, sections
from raftkv_bench.results import Results
from raftkv_bench.summary import summary

_STYLE = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 66rem; margin: 2rem auto; padding: 0 1rem }
table { border-collapse: collapse; display: block; overflow-x: auto; font-variant-numeric: tabular-nums }
th, td { padding: .25rem .75rem; border-bottom: 1px solid #ddd; text-align: right; white-space: nowrap }
td:nth-child(-n+2) { text-align: left; white-space: normal }
img { max-width: 100%; margin-top: 1rem }
"""


def html(results: Results, plots: Sequence[Path], targets: bool = False) -> str:
    """Return the report. With `targets`, it includes the verdicts on the project's performance targets.

    Warnings and failures come first, because they qualify the summary. The key to the marks precedes the tables.
    """
    title = escape(heading(results))
    parts = [
        '<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">',
        f"<title>{title}</title><style>{_STYLE}</style><h1>{title}</h1>",
    ]
    found = sections(results, plots, targets)
    caveats = [section for section in found if section.title in (WARNINGS, FAILED)]
    key = [section for section in found if section.title == NOTATION]
    rest = [section for section in found if section not in caveats + key]
    parts += [*map(_section, caveats), _summary(results), *map(_section, key + rest)]
    return "\n".join(parts) + "\n</html>\n"


def _summary(results: Results) -> str:
    parts = ["<h2>Summary</h2>"]
    for paragraph in summary(results):
        parts.append(_elements("p", [paragraph.text]))
        if paragraph.details:
            parts.append(f"<ul>{_elements('li', paragraph.details)}</ul>")
    return "\n".join(parts)


def _section(section: Section) -> str:
    parts = [f"<h2>{escape(section.title)}</h2>"]
    if section.table:
        parts.append(f"<table><tr>{_elements('th', ['', '', *section.table.headings()])}</tr>")
        parts += [*(f"<tr>{_elements('td', row)}</tr>" for row in section.table.rows), "</table>"]
    if section.lines:
        parts.append(f"<ul>{_elements('li', (line.replace('**', '') for line in section.lines))}</ul>")
    for plot in section.plots:
        data = b64encode(plot.read_bytes()).decode()
        parts.append(f'<img alt="{escape(plot.stem)}" src="data:image/png;base64,{data}">')
    return "\n".join(parts)


def _elements(tag: str, texts: Iterable[str]) -> str:
    return "".join(f"<{tag}>{escape(text)}</{tag}>" for text in texts)
