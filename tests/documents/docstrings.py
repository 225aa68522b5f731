"""Converts a docstring to Markdown, for the Python API reference.

A docstring consists of paragraphs, lists whose items begin with "- " or "1. ", indented examples, and sections such as
"Args:". An entry of a section may have further paragraphs, lists and examples. Single backticks mark a name, which
becomes a link if the reference describes it, and double backticks mark other code.
"""

import ast
import re
import textwrap

from tests.documents.markdown import link_pages

_ENTRY_SECTIONS = {"Args:": "Arguments", "Attributes:": "Attributes", "Raises:": "Raises"}
_TEXT_SECTIONS = {"Returns:": "Returns", "Yields:": "Yields"}
_ITEM = re.compile(r"(?:-|\d+\.) ")


def to_markdown(docstring, link):
    """Return the lines for `docstring`. `link` returns the address of a name's description, or None."""
    lines = []
    for block in _blocks(docstring):
        title, _, body = block.partition("\n")
        if title in _ENTRY_SECTIONS:
            lines += [f"**{_ENTRY_SECTIONS[title]}**", ""]
            lines += _items((_entry(text, title) for text in _split(textwrap.dedent(body), r"\S")), link)
        elif title in _TEXT_SECTIONS:
            lines += [f"**{_TEXT_SECTIONS[title]}**", "", *to_markdown(textwrap.dedent(body), link)]
        elif block.startswith(" "):
            code = textwrap.dedent(block)
            lines += [f"```{_language(code)}", *code.split("\n"), "```", ""]
        elif _ITEM.match(block):
            items = [text.partition(" ") for text in _split(block, _ITEM.pattern)]
            lines += _items(((f"{mark} ", _hanging(text)) for mark, _, text in items), link)
        elif block != "::":
            lines += [_inline(re.sub("::$", ":", " ".join(block.split())), link), ""]
    return lines


def _blocks(docstring):
    """Split at blank lines, except inside an example, a section or a list. A list may also follow its opening line."""
    blocks = []
    for paragraph in filter(None, re.split(r"\n\n+", docstring.strip("\n"))):
        last = blocks[-1] if blocks else ""
        has_body = last.startswith(" ") or _ITEM.match(last) or last.split("\n")[0] in _ENTRY_SECTIONS | _TEXT_SECTIONS
        if has_body and paragraph.startswith(" "):
            blocks[-1] += f"\n\n{paragraph}"
        elif paragraph.startswith(" ") or _ITEM.match(paragraph):
            blocks.append(paragraph)
        else:
            blocks += re.split(rf"(?<=:)\n(?={_ITEM.pattern})", paragraph, maxsplit=1)
    return blocks


def _split(text, beginning):
    return re.split(rf"\n+(?={beginning})", text)


def _hanging(text):
    """Remove the indentation of the lines after the first."""
    first, _, rest = text.partition("\n")
    if first.endswith(":") and rest.startswith("\n"):  # an example follows, and must stay indented
        return f"{first}\n{textwrap.indent(textwrap.dedent(rest), '    ')}"
    return f"{first}\n{textwrap.dedent(rest)}"


def _entry(text, section):
    """Mark the names before the colon: exceptions as names that may be linked, and others as plain code."""
    ticks = "`" if section == "Raises:" else "``"

    def marked(match):
        return ", ".join(f"{ticks}{name}{ticks}" for name in match[0].split(", "))

    return "- ", re.sub(r"^[\w*.]+(, [\w*.]+)*(?=:)", marked, _hanging(text))


def _items(items, link):
    lines = []
    for mark, text in items:
        first, *rest = to_markdown(text, link)
        lines.append(mark + first)
        if any(rest):
            lines += [f"    {line}" if line else "" for line in rest]
    return [*lines, ""] if lines[-1] else lines


def _language(code):
    if code.startswith(">>> "):
        return "pycon"
    try:
        ast.parse(code)
    except SyntaxError:
        return "text"
    return "py"


def _inline(text, link):
    def convert(match):
        if match["prose"]:
            return link_pages(match["prose"].replace("<", "&lt;"))
        address = match["ticks"] == "`" and link(match["code"])
        return f"[`{match['code']}`]({address})" if address else f"`{match['code']}`"

    return re.sub(r"(?P<ticks>`+)(?P<code>.+?)(?P=ticks)|(?P<prose>[^`]+)", convert, text)
