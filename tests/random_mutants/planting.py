"""Replaces the code of a loaded function, so that every module which has imported the function runs the fault."""

import gc
import importlib
from collections import defaultdict
from types import CodeType, FunctionType


def code_objects(code):
    """Yield `code` and the code objects inside it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from code_objects(constant)


def load_functions(paths):
    """Import the files, and return the functions of each. This must precede `gc.freeze`, which hides them."""
    files = {importlib.import_module(".".join(path.with_suffix("").parts)).__file__: path for path in paths}
    functions = defaultdict(list)
    for one in gc.get_objects():
        if type(one) is FunctionType and one.__code__.co_filename in files:
            functions[files[one.__code__.co_filename]].append(one)
    return functions


def plant(functions, name, source):
    """Give the function called `name` the code that it has in `source`. A property may have several of that name."""
    named = sorted((one for one in functions if one.__code__.co_qualname == name), key=_first_line)
    compiled = compile(source, named[0].__code__.co_filename, "exec", dont_inherit=True)
    replacements = [code for code in code_objects(compiled) if code.co_qualname == name]
    for function, code in zip(named, replacements, strict=True):
        function.__code__ = code


def _first_line(function):
    return function.__code__.co_firstlineno
