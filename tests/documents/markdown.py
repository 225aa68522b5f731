"""Helpers that read and write Markdown."""

import os
import re


def prose(path):
    """Return a Markdown file without its fenced code blocks."""
    return re.sub(r"(?ms)^```.*?^```$", "", path.read_text(encoding="utf-8"))


def anchor(heading):
    """Return the anchor that GitHub and the site give to a heading."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")


def table(header, rows):
    """Return the lines of a table, followed by an empty line."""
    lines = ["| " + " | ".join(_cell(text) for text in row) + " |" for row in (header, *rows)]
    return [lines[0], "|---" * len(header) + "|", *lines[1:], ""]


def _cell(text):
    return link_pages(" ".join(text.split())).replace("|", r"\|")


def link_pages(text):
    """Turn the paths of manual pages in `text` into links that work from docs/reference/."""

    def link(match):
        return f"[{match[1]}]({os.path.relpath(match[1], 'docs/reference').replace(os.sep, '/')}{match[2] or ''})"

    return re.sub(r"(?<![\w/\[(])(docs/[\w/-]+\.md)(#[\w-]+)?", link, text)
