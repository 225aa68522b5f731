"""How the Python API reference shows docstrings and signatures."""

import ast
import inspect

import pytest

from tests.documents.declarations import Function
from tests.documents.docstrings import to_markdown

_TIMEOUT_S = 5.0
_OMITTED = object()


def converted(docstring):
    return "\n".join(to_markdown(inspect.cleandoc(docstring), {"Busy": "errors.md#busy"}.get))


def test_an_example_is_one_code_block_despite_its_blank_lines():
    assert (
        converted("Use it\nso::\n\n    a = 1\n\n    b = 2\n\nDone.")
        == "Use it so:\n\n```py\na = 1\n\nb = 2\n```\n\nDone.\n"
    )


def test_sections_become_lists_whose_entries_keep_their_further_paragraphs():
    docstring = """Do it.

    Args:
        first, *others: The keys, which
            may be many.

            For example:

                f("a")
        last: Another.

    Returns:
        The count: 0 or more.

    Raises:
        Busy: Try again.
    """
    assert converted(docstring).split("\n\n") == [
        "Do it.",
        "**Arguments**",
        "- `first`, `*others`: The keys, which may be many.",
        "    For example:",
        '    ```py\n    f("a")\n    ```',
        "- `last`: Another.",
        "**Returns**",
        "The count: 0 or more.",
        "**Raises**",
        "- [`Busy`](errors.md#busy): Try again.\n",
    ]


def test_a_list_is_set_off_from_its_opening_line():
    assert converted("Either:\n- one,\n  wrapped\n- two") == "Either:\n\n- one, wrapped\n- two\n"


def test_names_and_pages_become_links_and_other_code_stays_as_it_is():
    assert converted("`Busy`, ``Busy``, ``a<b``, <name>, docs/installation.md#install") == (
        "[`Busy`](errors.md#busy), `Busy`, `a<b`, &lt;name>, [docs/installation.md](../installation.md#install)\n"
    )


@pytest.mark.parametrize(
    ("source", "shown"),
    [
        ("(self, /, key: _Key) -> _Key", "(key: Key) -> Key"),
        (
            "(self, a: int = _OMITTED, /, *, b: float = _TIMEOUT_S)",
            "(\n    a: int = ...,\n    /,\n    *,\n    b: float = 5.0,\n) -> None",
        ),
    ],
)
def test_a_signature_has_one_parameter_on_each_line_and_no_private_name(source, shown):
    assert Function(ast.parse(f"def f{source}: pass").body[0], __name__).signature() == f"def f{shown}"
