"""Finds the possible faults in a file's functions, and draws a sample of them.

Only mutmut's operators are used. Its runner cannot draw a sample, and runs the tests in a copy of the project.
"""

import hashlib
from collections import Counter
from dataclasses import dataclass
from pathlib import Path

import libcst as cst
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.mutators import mutation_operators

from tests.random_mutants.areas import ROOT

LEFT_OUT = ("string.wrap", "string.lower", "string.upper", "argument.removal", "assignment")
"""These operators change the wording of a message, or put None where mypy would refuse it."""


def _forget(statement):
    """Delete a call or a change of an object. mutmut has no such operator, but state machines have such bugs."""
    match statement:
        case cst.Expr(value=cst.Call(func=cst.Attribute(value=cst.Call(func=cst.Name(value="super"))))):
            return  # The function would lose its closure, so its code could not be replaced.
        case cst.Expr(value=cst.Call(func=cst.Attribute())) | cst.Del():
            yield cst.Pass()
        case cst.Assign(targets=[cst.AssignTarget(target=cst.Attribute() | cst.Subscript())]):
            yield cst.Pass()


OPERATORS = [
    *((kind, operator) for kind, name, operator in mutation_operators if name not in LEFT_OUT),
    (cst.BaseSmallStatement, _forget),
]


@dataclass(frozen=True)
class Fault:
    """The replacement of one node of a module's syntax tree.

    `name` stays the same while other functions change. A test reaches the fault if it runs one of `lines`.
    """

    name: str
    path: Path
    function: str
    lines: range
    module: cst.Module
    original: cst.CSTNode
    replacement: cst.CSTNode

    def source(self):
        """Return the text of the file with this fault."""
        return self.module.deep_replace(self.original, self.replacement).code


def _functions(block, prefix=""):
    for node in block.body:
        if isinstance(node, cst.ClassDef):
            yield from _functions(node.body, f"{prefix}{node.name.value}.")
        elif isinstance(node, cst.FunctionDef):
            yield prefix + node.name.value, node


def _nodes(node, statement):
    """Yield `node` and its descendants, each with its statement. Messages and annotations are left out."""
    if not isinstance(node, cst.FormattedString | cst.Annotation | cst.Raise):
        statement = node if isinstance(node, cst.BaseStatement) else statement
        yield node, statement
        for child in node.children:
            yield from _nodes(child, statement)


def faults_in(path):
    """Yield every fault that the operators can make in the bodies of a file's functions."""
    module = cst.parse_module((ROOT / path).read_text())
    positions = MetadataWrapper(module, unsafe_skip_copy=True).resolve(PositionProvider)
    seen = Counter()
    for name, function in _functions(module):
        for node, statement in _nodes(function.body, function):
            for new in (new for kind, operator in OPERATORS if isinstance(node, kind) for new in operator(node)):
                edit = path.name, name, module.code_for_node(node), module.code_for_node(new)
                seen[edit] += 1
                lines = range(positions[statement].start.line, positions[node].end.line + 1)
                yield Fault(_digest(edit, seen[edit]), path, name, lines, module, node, new)


def sample(faults, count, seed):
    """Return `count` random faults. Each is drawn by its name, so a change of the source replaces few of them."""
    return sorted(faults, key=lambda fault: _digest(seed, fault.name))[:count]


def _digest(*values):
    return hashlib.sha256(repr(values).encode()).hexdigest()[:8]
