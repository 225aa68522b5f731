"""Generates the Python API reference from the `__all__` lists and docstrings: one page for each main class."""

import ast
import builtins
import functools
import importlib
import inspect
import re
from pathlib import Path

from raftkv import errors
from raftkv.client.commands import Commands
from raftkv.objects import syncobj
from tests.documents.declarations import (
    Function,
    call,
    constants,
    definition,
    definitions,
    fields,
    methods,
    public_methods,
)
from tests.documents.docstrings import to_markdown
from tests.documents.markdown import anchor, table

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
"""A name that several of these export is described with the path of the first."""

CONTENTS = {
    "api-client.md": "Client connect Pipeline Transaction Subscription Message Missed Dedicated Command Kind",
    "api-async-client.md": "AsyncClient connect_async AsyncPipeline AsyncTransaction AsyncSubscription",
    "api-node.md": "Node Listener",
    "api-dict.md": "ReplicatedDict Batch Index Change aio.ReplicatedDict aio.Batch aio.Index",
    "api-counter.md": "ReplicatedCounter aio.ReplicatedCounter",
    "api-set.md": "ReplicatedSet aio.ReplicatedSet",
    "api-list.md": "ReplicatedList aio.ReplicatedList",
    "api-queue.md": "ReplicatedQueue aio.ReplicatedQueue",
    "api-machine.md": "Machine command query",
    "api-lock.md": "Lock aio.Lock",
    "api-semaphore.md": "Semaphore aio.Semaphore",
    "api-election.md": "Election Leader aio.Election",
    "api-barrier.md": "Barrier aio.Barrier",
    "api-lease.md": "Lease aio.Lease",
    "api-registry.md": "Registry Entry Entries Watch Event If Put Delete Range TransactionResult aio.Registry AsyncWatch",
    "api-tasks.md": "Tasks Task TaskHandle TaskInfo Job Retry Fail SoftTimeout AsyncTasks AsyncTask AsyncTaskHandle",
    "api-fs.md": "FileSystem",
    "api-testing.md": "Cluster TaskAttempt",
    "api-syncobj.md": "SyncObj SyncObjConf",
}
"""What each page describes, beginning with its main class."""

_CONSTRUCTED = {names.split()[0] for names in CONTENTS.values()} - {"Client", "AsyncClient"}
_CONSTRUCTED |= {"AsyncTasks", "Retry", "If", "Put", "Delete", "Range", "SyncObjConf"}
"""The classes that programs call. Programs get all other objects from raftkv, so those constructors are private."""

_FIRST = {"Tasks": "task"}
"""The method that a class's description begins with, where that is not the first one of its bases."""

_HIDDEN = {"Tasks.find", "Task.command", "Task.option_words"}
"""Methods that only workers and schedules call, also in the asyncio classes."""

_HEAD = """# Python API

These pages describe the [public](public-api.md) classes and functions, with the same text that `help()` shows.
`raftkv.objects.syncobj` has the API of PySyncObj; see [the migration guide](../guides/pysyncobj.md).
"""

_NOTATION = """## Reading a signature

A default of `...` means that you may leave the argument out, and that the description says what happens then.

A parameter of the type `Source`, `AsyncSource` or `Backend` says which cluster to use. Pass an embedded node, a client
or a URL. In client commands, a `Key` is a string or bytes, and a `Value` may also be a number. In a replicated object,
`Value` is the type of the object's values.
"""

_COMMANDS = """# Client commands

Clients, pipelines and transactions have these methods. An asyncio client's are awaited, and those of a pipeline or
transaction queue the command. With `decode_responses=True`, `bytes` results are `str`.
"""


def _exports():
    """Yield each path of each exported class and function, with its value."""
    for module in map(importlib.import_module, MODULES):
        for name in module.__all__:
            if inspect.isfunction(value := getattr(module, name)) or inspect.isclass(value):
                yield f"{module.__name__}.{name}", value
    for kind in syncobj.SyncObj, syncobj.SyncObjConf:  # the package's other names are as in PySyncObj
        yield f"{syncobj.__name__}.{kind.__name__}", kind
    for name in definitions(errors.__name__):
        if inspect.isclass(value := getattr(errors, name)) and not name.startswith("_"):
            yield f"{errors.__name__}.{name}", value


@functools.cache
def _paths():
    """Return the path under which each class and function is described."""
    paths = {}
    for path, value in _exports():
        paths.setdefault(value, path)
    return paths


def _name(value):
    """Return the name in `CONTENTS`, which also begins the headings of a class's methods."""
    module, _, name = _paths()[value].rpartition(".")
    return f"aio.{name}" if module == "raftkv.aio" else name


@functools.cache
def _described():
    """Return the classes and functions of each page."""
    named = {_name(value): value for value in _paths() if value.__module__ != errors.__name__}
    if different := named.keys() ^ set(" ".join(CONTENTS.values()).split()):
        raise LookupError(f"add or remove {', '.join(sorted(different))} in CONTENTS of {__file__}")
    pages = {page: [named[name] for name in names.split()] for page, names in CONTENTS.items()}
    exceptions = [value for path, value in _exports() if path.startswith(f"{errors.__name__}.")]
    return pages | {"api-errors.md": exceptions}


@functools.cache
def _addresses():
    """Return the address of each class, function and method, under every name that a docstring may use for it."""
    found = {}
    pages = {value: page for page, values in _described().items() for value in values}
    for path, value in _exports():
        page, short = pages[value], _name(value)
        # Alone, a word such as `command` is more likely an argument than the function.
        for name in (path, short) if inspect.isclass(value) or short.startswith("connect") else (path,):
            found[name] = f"{page}#{anchor(_paths()[value])}"
            if inspect.isclass(value):
                if issubclass(value, Commands):
                    found |= {f"{name}.{one}": f"api-commands.md#client{one}" for one in public_methods(Commands)}
                found |= {f"{name}.{one}": f"{page}#{anchor(short + one)}" for one in _listed(value)}
    return found


def _listed(kind):
    """Return the methods that the description of a class lists, in order."""
    owner = _name(kind).removeprefix("Async")
    found = [(name, method) for name, method in public_methods(kind).items() if f"{owner}.{name}" not in _HIDDEN]
    return dict(sorted(found, key=lambda each: each[0] != _FIRST.get(owner)))


def _text(docstring, value=None, function=None):
    """Convert a docstring of `value`, or of its method `function`, with links to the names that it mentions."""
    owner = _name(value) if value else ""
    described = (function, methods(value).get("__init__") if inspect.isclass(value) else None)
    unlinked = {owner, *dir(builtins), *(name for one in described if one for name in one.parameter_names)}
    unlinked |= {function.node.name} if function else set()

    def link(name):
        if name in unlinked:
            return None
        candidates = (f"{owner}.{name}", f"aio.{name}" if owner.startswith("aio.") else name, name)
        return next(filter(None, map(_addresses().get, candidates)), None)

    return to_markdown(docstring or "", link)


def _code(text):
    return ["```py", text, "```", ""]


def _blocking_counterpart(kind):
    name = re.sub(r"^(aio\.|Async)", "", _name(kind))
    return next((other for other in _paths() if _name(other) == name and other is not kind), None)


def _methods(kind, level):
    """Describe the methods. An asyncio class links to its blocking counterpart for the descriptions that they share."""
    blocking = _blocking_counterpart(kind)
    shared = public_methods(blocking) if blocking else {}
    lines = []
    for name, method in _listed(kind).items():
        text = method.docstring
        if "\n" in text and name in shared and shared[name].docstring == text:
            text = f"{text.partition('\n\n')[0]}\n\nSee `{_paths()[blocking]}.{name}` for the details."
        lines += [f"{level} `{_name(kind)}.{name}`", "", *_code(method.signature(kind)), *_text(text, kind, method)]
    return lines


def _class(kind):
    lines, text = [], ast.get_docstring(definition(kind))
    constructor = methods(kind).get("__init__")
    if _name(kind).removeprefix("aio.") in _CONSTRUCTED:
        if parameters := constructor.parameters() if constructor else fields(kind):
            lines += _code(call(_paths()[kind], parameters))
        text += f"\n\n{constructor.docstring}" if constructor else ""
    if issubclass(kind, BaseException):
        lines += _text(f"A subclass of {' and '.join(f'`{base.__name__}`' for base in kind.__bases__)}.")
    lines += _text(text, kind)
    lines += _text("\n".join(f"- ``{name}``: {' '.join(text.split())}" for name, text in constants(kind).items()), kind)
    if issubclass(kind, Commands):
        lines += ["This class also has all [client commands](api-commands.md).", ""]
    return lines


def _section(value, level):
    lines = [f"{level} {_paths()[value]}", ""]
    if inspect.isclass(value):
        return [*lines, *_class(value), *_methods(value, f"{level}#")]
    function = Function(definition(value), value.__module__)
    return [*lines, *_code(function.signature()), *_text(function.docstring, value, function)]


def _page(page):
    main, *others = _described()[page]
    return [*_section(main, "#"), *(line for value in others for line in _section(value, "##"))]


def _errors():
    note = "[Errors](errors.md#python-exceptions) says how to handle these."
    sections = [line for kind in _described()["api-errors.md"] for line in _section(kind, "##")]
    return ["# raftkv.errors", "", *_text(errors.__doc__), note, "", *sections]


def _django():
    """The module is not imported, because that needs Django and its settings."""
    source = Path(errors.__file__).with_name("tasks") / "django.py"
    text = ast.get_docstring(ast.parse(source.read_text(encoding="utf-8")))
    note = "[The tasks guide](../guides/tasks.md#django) shows how to set the backend up."
    return ["# raftkv.tasks.django", "", *_text(text), note, ""]


def _commands():
    lines = [_COMMANDS]
    client = _described()["api-client.md"][0]
    for group in filter(public_methods, Commands.__bases__):
        lines += [f"## {group.__module__.rpartition('.')[2].replace('_', ' ').capitalize()}", ""]
        for name, method in public_methods(group).items():
            lines += [f"### `Client.{name}`", "", *_code(method.signature()), *_text(method.docstring, client, method)]
    return lines


def _index():
    rows = []
    for page in CONTENTS:
        main, *others = _described()[page]
        links = [f"[`{_name(value)}`]({page}#{anchor(_paths()[value])})" for value in others]
        rows.append((f"[{_paths()[main]}]({page})", ", ".join(links)))
    rows.insert(2, ("[Client commands](api-commands.md)", "`get`, `set`, …"))
    rows.append(("[raftkv.tasks.django](api-django.md)", "the backend for Django's tasks, and `context.job`"))
    rows.append(("[raftkv.errors](api-errors.md)", "the exceptions"))
    return [_HEAD, *table(("page", "also describes"), rows), _NOTATION]


PAGES = {
    "python-api.md": _index,
    **{page: functools.partial(_page, page) for page in CONTENTS},
    "api-commands.md": _commands,
    "api-django.md": _django,
    "api-errors.md": _errors,
}


def render(page):
    """Return one of `PAGES`."""
    return "\n".join(PAGES[page]())
