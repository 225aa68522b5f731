"""Records the public API."""

import collections
import contextlib
import inspect
import json
import re
import tempfile
from pathlib import Path

from tests.compat import interfaces
from tests.compat.python_api import members, resolve

NAMES_ONLY = ("raftkv.raft",)
"""The core exports names, but no document describes their members."""


def exported(modules):
    """The paths of what `modules` list in `__all__`."""
    return [f"{module}:{name}" for module in modules for name in resolve(module).__all__]


def mentioned():
    """The modules and names that the documents and examples mention."""
    documents = [file for file in Path("docs").rglob("*.md") if "internals" not in file.parts]
    files = [Path("README.md"), Path("CONTRIBUTING.md"), *documents, *Path("examples").glob("*.py")]
    for dotted in re.findall(r"\braftkv(?:_cli|_bench)?(?:\.\w+)+", "\n".join(file.read_text() for file in files)):
        for path in (dotted, ":".join(dotted.rsplit(".", 1))):
            with contextlib.suppress(ImportError, AttributeError):
                resolve(path)
                yield path
                break


def defining_path(value):
    """Where a class or function of raftkv is defined; None for anything else."""
    if (
        (inspect.isclass(value) or inspect.isfunction(value))
        and value.__module__.startswith("raftkv")
        and value.__name__[0] != "_"
    ):
        return f"{value.__module__}:{value.__name__}"
    return None


def returned(kind):
    """The classes for applications that the public methods of `kind` return."""
    for name in members(kind):
        member = inspect.getattr_static(kind, name, None) if inspect.isclass(kind) else kind
        function = member.fget if isinstance(member, property) else getattr(kind, name, None)
        with contextlib.suppress(TypeError, ValueError):
            scope = getattr(inspect.unwrap(function), "__globals__", {})
            for word in re.findall(r"\w+", str(inspect.signature(function).return_annotation)):
                if inspect.isclass(found := scope.get(word)) and found.__module__.startswith(
                    (
                        "raftkv.client",
                        "raftkv.embedded",
                        "raftkv.objects",
                        "raftkv.coordination",
                        "raftkv.tasks",
                        "raftkv.fs",
                    )
                ):
                    yield found


def python_api(exporting, others):
    """Import paths, base classes and members."""
    errors = [f"raftkv.errors:{name}" for name, value in vars(resolve("raftkv.errors")).items() if defining_path(value)]
    paths = {*exported(exporting), *errors, *mentioned(), *others}
    paths |= {
        defining_path(kind) for path in paths if defining_path(resolve(path)) for kind in returned(resolve(path))
    } - {None}
    described = {defining_path(resolve(path)) for path in paths} - {None}
    paths = {path: defining_path(resolve(path)) for path in sorted({*paths, *described, *exported(NAMES_ONLY)})}
    owners, bases = collections.defaultdict(list), {}
    for path in sorted(described):
        for name, description in members(resolve(path)).items():
            owners[json.dumps([name, description])].append(path)
        above = [f"{base.__module__}:{base.__name__}" for base in getattr(resolve(path), "__mro__", ())[1:-1]]
        bases[path] = [
            base for base in above if base in described or base.startswith(("builtins", "collections", "pysyncobj"))
        ]
    return {
        "paths": list(paths.items()),
        "bases": [item for item in bases.items() if item[1]],
        "members": [[*json.loads(member), classes] for member, classes in sorted(owners.items())],
    }


def record(directory, command_line, exporting, others, json_types):
    """Write api.json, with one item in each line."""
    with tempfile.TemporaryDirectory() as place:
        api = python_api(exporting, others) | {
            "command line": sorted(set(interfaces.command_line_facts(command_line))),
            "project": sorted(set(interfaces.project_facts(Path()))),
            "types": sorted(set(interfaces.type_facts(json_types))),
            "running": sorted(set(interfaces.running_facts(command_line, Path(place)))),
        }
    parts = [f'"{name}": [\n' + ",\n".join(map(json.dumps, items)) + "\n]" for name, items in api.items()]
    (directory / "api.json").write_text("{\n" + ",\n".join(parts) + "\n}\n")
