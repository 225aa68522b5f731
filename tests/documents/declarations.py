"""Reads the members, signatures and docstrings of public classes and functions, for the Python API reference.

They come from the source text, so the pages are the same on every Python version.
"""

import ast
import functools
import importlib
import inspect
import re
import sys
from dataclasses import dataclass
from itertools import pairwise

from raftkv.client.base import ClientOptions
from raftkv.client.commands import Commands

_OPERATOR = re.compile(r"__(a?(enter|exit|iter|next)|(get|set|del)item|contains|len|call|eq|i?(add|sub|and|x?or))__")
"""The special methods that are listed if they have a docstring."""


@dataclass(frozen=True)
class Function:
    """The definition of a function or method, and the name of the module that has it."""

    node: ast.FunctionDef | ast.AsyncFunctionDef
    module: str

    @property
    def docstring(self):
        return ast.get_docstring(self.node) or ""

    @property
    def decorators(self):
        return {ast.unparse(decorator).rpartition(".")[2] for decorator in self.node.decorator_list}

    @property
    def parameter_names(self):
        return {node.arg for node in ast.walk(self.node.args) if isinstance(node, ast.arg)}

    def parameters(self):
        """Return the text of each parameter and of the markers ``/`` and ``*``, without `self`."""
        args = self.node.args
        positional = [*args.posonlyargs, *args.args]
        defaults = [None] * (len(positional) - len(args.defaults)) + args.defaults
        texts = [_parameter(*pair, self.module) for pair in zip(positional, defaults, strict=True)]
        if args.posonlyargs:
            texts.insert(len(args.posonlyargs), "/")
        if positional and positional[0].arg in ("self", "cls"):
            del texts[: 2 if len(args.posonlyargs) == 1 else 1]
        if args.vararg or args.kwonlyargs:
            texts.append(f"*{ast.unparse(args.vararg) if args.vararg else ''}")
        texts += [_parameter(*pair, self.module) for pair in zip(args.kwonlyargs, args.kw_defaults, strict=True)]
        if args.kwarg and ast.unparse(args.kwarg).endswith("Unpack[ClientOptions]"):
            texts += [f"{field} = None" for field in fields(ClientOptions)]
        elif args.kwarg:
            texts.append(f"**{ast.unparse(args.kwarg)}")
        return texts

    def signature(self, owner=None):
        """Return the declaration as the users of the class `owner` see it."""
        name, returns = self.node.name, self.node.returns
        if "method" in self.decorators:  # a client command, annotated as Command[bytes result, str result]
            returns = returns.slice.elts[0] if isinstance(getattr(returns, "slice", None), ast.Tuple) else returns
        result = ast.unparse(returns) if returns else "None"
        if self.decorators & {"property", "cached_property"}:
            return _without_private_marks(f"{name}: {result}")
        # The blocking objects wrap methods that are written as coroutines, so ask the class and not the source.
        prefix = "async " if inspect.iscoroutinefunction(getattr(owner, name, None)) else ""
        marks = "".join(f"@{mark}\n" for mark in sorted(self.decorators & {"classmethod", "staticmethod"}))
        return call(f"{marks}{prefix}def {name}", self.parameters(), f" -> {result}")


def call(name, parameters, ending=""):
    """Return a signature that has one parameter on each line."""
    inside = "".join(f"\n    {text}," for text in parameters) + "\n" if len(parameters) > 1 else "".join(parameters)
    return _without_private_marks(f"{name}({inside}){ending}")


def _without_private_marks(text):
    """Show a type variable such as `_Result` as `Result`."""
    return re.sub(r"\b_(?=[A-Z][a-z])", "", text)


def _parameter(declared, default, module):
    return ast.unparse(declared) if default is None else f"{ast.unparse(declared)} = {_default(default, module)}"


def _default(node, module):
    """Return a constant's value instead of its name, and ``...`` for an object that marks an omitted argument."""
    if not isinstance(node, ast.Name):
        return ast.unparse(node)
    value = vars(sys.modules[module]).get(node.id, ...)
    if value is None or type(value) in (bool, int, str, bytes):
        return repr(value)
    return repr(float(value)) if isinstance(value, float) else "..."


@functools.cache
def definitions(module):
    """Return a module's top-level classes and functions. Of overloads, the last one is the implementation."""
    body = ast.parse(inspect.getsource(importlib.import_module(module))).body
    return {node.name: node for node in body if isinstance(node, ast.ClassDef | ast.FunctionDef)}


def definition(value):
    return definitions(value.__module__)[value.__name__]


def fields(kind):
    """Return the declared fields of a record, in the form of parameters."""
    declared = [node for node in definition(kind).body if isinstance(node, ast.AnnAssign)]
    return [_parameter(ast.arg(node.target.id, node.annotation), node.value, kind.__module__) for node in declared]


def constants(kind):
    """Return the public class attributes that a docstring follows, such as the members of an enum, with that text."""
    found = {}
    for node, following in pairwise(definition(kind).body):
        if isinstance(node, ast.Assign) and isinstance(following, ast.Expr) and node.targets[0].id.isupper():
            found[node.targets[0].id] = inspect.cleandoc(following.value.value)
    return {name: text for name, text in found.items() if not name.startswith("_")}


@functools.cache
def methods(kind):
    """Return the methods of a class and of its bases in raftkv, without the client commands."""
    found = {}
    for base in reversed(kind.__mro__):
        if base.__module__.startswith("raftkv") and (kind in Commands.__mro__ or base not in Commands.__mro__):
            for node in definition(base).body:
                if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                    method = Function(node, base.__module__)
                    if "setter" not in method.decorators:
                        found[node.name] = method
    return found


def public_methods(kind):
    """Return the methods and properties that the reference describes."""
    return {
        name: method
        for name, method in methods(kind).items()
        if not name.startswith("_") or (_OPERATOR.fullmatch(name) and method.docstring)
    }
