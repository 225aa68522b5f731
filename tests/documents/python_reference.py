"""Generates the Python API reference from the `__all__` lists and docstrings.

Signatures come from the source text, so the pages are the same on every Python version.
"""

import ast
import functools
import importlib
import inspect
import re
import textwrap

from raftkv import errors
from raftkv.client.base import ClientOptions
from raftkv.client.commands import Commands
from tests.documents.markdown import link_pages, table

MODULES = (
    "raftkv",
    "raftkv.client",
    "raftkv.objects",
    "raftkv.coordination",
    "raftkv.tasks",
    "raftkv.fs",
    "raftkv.aio",
    "raftkv.testing",
)
"""A name that several of these export is described under the first one after `raftkv`."""

_HEAD = """# Python API

These pages list the [public](public-api.md) classes and functions. `help()` shows the full description of a method.
`raftkv.objects.syncobj` has the API of PySyncObj; see [the migration guide](../guides/pysyncobj.md).
"""

_COMMANDS = """# Client commands

Clients, pipelines and transactions have these methods. An asyncio client's are awaited, and those of a pipeline or
transaction queue the command. With `decode_responses=True`, `bytes` results are `str`.
"""


@functools.cache
def _definitions(module):
    """Return a module's top-level classes and functions. Of overloads, the last one is the implementation."""
    body = ast.parse(inspect.getsource(importlib.import_module(module))).body
    return {node.name: node for node in body if isinstance(node, ast.ClassDef | ast.FunctionDef)}


def _definition(value):
    return _definitions(value.__module__)[value.__name__]


def _methods(kind):
    """Return the methods of a class and of its bases in raftkv, without the client commands."""
    found = {}
    for base in reversed(kind.__mro__):
        if base.__module__.startswith("raftkv") and (kind in Commands.__mro__ or base not in Commands.__mro__):
            for node in _definition(base).body:
                if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and "setter" not in _decorators(node):
                    found[node.name] = node
    return found


def _decorators(node):
    return {ast.unparse(decorator).rpartition(".")[2] for decorator in node.decorator_list}


def _parameters(node):
    text = re.sub(r"^(self|cls)\b(: [\w.]+(\[.*?\])?)?(, /)?(, )?", "", ast.unparse(node.args))
    text = re.sub(r"(: [^=:]+)=", r"\1 = ", text)
    return text.replace("**options: Unpack[ClientOptions]", _client_options())


def _client_options():
    fields = [node for node in _definition(ClientOptions).body if isinstance(node, ast.AnnAssign)]
    return ", ".join(f"{ast.unparse(field)} = None" for field in fields)


def _signature(node, owner=None):
    returns = node.returns
    if "method" in _decorators(node):  # a client command, annotated as Command[bytes result, str result]
        returns = returns.slice.elts[0] if isinstance(getattr(returns, "slice", None), ast.Tuple) else returns
    result = ast.unparse(returns) if returns else "None"
    if _decorators(node) & {"property", "cached_property"}:
        return f"{node.name}: {result}"
    # The blocking objects wrap methods that are written as coroutines, so ask the class and not the source.
    prefix = "async " if inspect.iscoroutinefunction(getattr(owner, node.name, None)) else ""
    return f"{prefix}{node.name}({_parameters(node)}) -> {result}"


def _summary(docstring):
    return " ".join((docstring or "").partition("\n\n")[0].split())


def _prose(docstring):
    """Convert a docstring: sections such as "Args:" become lists, and other indented text becomes code."""
    lines = []
    for paragraph in (docstring or "").replace("::\n\n", ":\n\n").split("\n\n"):
        title, _, body = paragraph.partition("\n")
        if re.fullmatch(r"(Args|Attributes|Raises|Returns):", title):
            items = re.split(r"\n(?=\S)", textwrap.dedent(body)) if title != "Returns:" else [body]
            items = [re.sub(r"^([\w*, .]+):", r"`\1`:", " ".join(item.split())) for item in items]
            lines += [title, "", *(f"- {link_pages(item)}" for item in items), ""]
        elif paragraph.startswith("    "):
            lines += [paragraph, ""]
        elif paragraph.strip(":"):
            lines += [link_pages(paragraph), ""]
    return lines


def _summaries(kind):
    return {name: _summary(ast.get_docstring(node)) for name, node in _methods(kind).items()}


def _method_list(kind, described_by=None):
    """List the public methods, without the descriptions that the class `described_by` has too."""
    known = _summaries(described_by) if described_by else {}
    items = []
    for name, node in _methods(kind).items():
        if name.startswith("_"):
            continue
        item = f"- `{_signature(node, kind)}`"
        summary = _summary(ast.get_docstring(node))
        if summary and summary != known.get(name):
            item += f": {link_pages(summary)}"
        items.append(item)
    return [*items, ""] if items else []


def _members(path, kind):
    """List a class's members. An asyncio class links to its blocking counterpart for the descriptions they share."""
    blocking = _exports("raftkv").get(path.removeprefix("raftkv.aio."))
    members = _method_list(kind, described_by=blocking)
    if members == _method_list(kind):
        return ["Members:", "", *members] if members else []
    name = _described_in(_home(blocking))[blocking]
    link = f"[`{name}`]({_page_of(_home(blocking))}#{name.replace('.', '').lower()})"
    return [f"Members without a description are as in {link}:", "", *members]


def _section(path, value):
    node = _definition(value)
    lines = [f"## {path}", ""]
    if not inspect.isclass(value):
        return [*lines, f"`{_signature(node)}`", "", *_prose(ast.get_docstring(node))]
    constructor = _methods(value).get("__init__")
    if constructor and not value.__module__.startswith("raftkv.client"):  # users get those from `connect`
        lines += [f"`{path.rpartition('.')[2]}({_parameters(constructor)})`", ""]
        lines += _prose(ast.get_docstring(node)) + _prose(ast.get_docstring(constructor))
    else:
        lines += _prose(ast.get_docstring(node))
    if issubclass(value, Commands):
        lines += ["It also has all [client commands](api-commands.md).", ""]
    return [*lines, *_members(path, value)]


def _errors():
    kinds = [getattr(errors, name) for name, node in _definitions(errors.__name__).items()]
    rows = [
        (f"`{kind.__name__}`", ", ".join(f"`{base.__name__}`" for base in kind.__bases__), _summary(kind.__doc__))
        for kind in kinds
        if inspect.isclass(kind)
    ]
    note = "[Errors](errors.md#python-exceptions) says how to handle these. `raftkv` exports the common ones too."
    return ["# raftkv.errors", "", note, "", *table(("exception", "base", "meaning"), rows)]


def _exports(name):
    """Return the classes and functions that a module exports, by name."""
    module = importlib.import_module(name)
    values = {exported: getattr(module, exported) for exported in module.__all__}
    return {
        exported: value
        for exported, value in values.items()
        if inspect.isfunction(value) or (inspect.isclass(value) and value.__module__ != errors.__name__)
    }


def _home(value):
    exporting = [name for name in MODULES if value in _exports(name).values()]
    return next((name for name in exporting if name != "raftkv"), "raftkv")


def _described_in(name):
    """Return the classes and functions on a module's page, each with its shortest path."""
    short = {value: f"raftkv.{exported}" for exported, value in reversed(_exports("raftkv").items())}
    paths = {}
    for exported, value in _exports(name).items():
        if _home(value) == name:
            paths.setdefault(value, short.get(value, f"{name}.{exported}"))
    return paths


def _page_of(name):
    return f"api-{name.rpartition('.')[2]}.md"


def _module(name):
    return [f"# {name}", "", *(line for value, path in _described_in(name).items() for line in _section(path, value))]


def _commands():
    lines = [_COMMANDS]
    for group in Commands.__bases__:
        if methods := _method_list(group):
            lines += [f"## {group.__module__.rpartition('.')[2].replace('_', ' ').capitalize()}", "", *methods]
    return lines


def _index():
    rows = []
    for name in MODULES:
        names = ", ".join(f"`{path.rpartition('.')[2]}`" for path in _described_in(name).values())
        rows.append((f"[{name}]({_page_of(name)})", names))
    rows += [
        ("[Client commands](api-commands.md)", "`get`, `set`, …"),
        ("[raftkv.errors](api-errors.md)", "exceptions"),
    ]
    return [_HEAD, *table(("page", "describes"), rows)]


PAGES = {
    "python-api.md": _index,
    **{_page_of(name): functools.partial(_module, name) for name in MODULES},
    "api-commands.md": _commands,
    "api-errors.md": _errors,
}


def render(page):
    """Return one of `PAGES`."""
    return "\n".join(PAGES[page]())
