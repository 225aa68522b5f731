"""Finds the project's modules that a file names, in an import or in a string, without importing the file."""

import re

PACKAGES = {"raftkv": "raftkv", "cli": "raftkv_cli", "benchmarks": "raftkv_bench", "tests": "tests"}
"""The package in each top-level folder."""
_TOP = "|".join(PACKAGES.values())
_DOTTED = re.compile(rf"\b(?:{_TOP})(?:\.\w+)+")
_FROM = re.compile(rf"\bfrom ((?:{_TOP})(?:\.\w+)*) import (\([^)]*|.*)")


def module_name(path):
    """Return the name of the module or package at a path below the checkout's root."""
    top, *rest = path.with_suffix("").parts
    return ".".join([PACKAGES.get(top, top), *rest]).removesuffix(".__init__")


def modules_named(text):
    """Return the dotted names in `text`, with the packages above them. Some are names of functions or classes."""
    names = set(_DOTTED.findall(text))
    for module, imported in _FROM.findall(text):
        names.update(f"{module}.{name}" for name in re.findall(r"\w+", imported))
    return {name.rsplit(".", count)[0] for name in names for count in range(name.count(".") + 1)}
