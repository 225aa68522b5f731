"""Recognizes pyfakefs, under which a node loses its files and reports only their errors."""

import os


def fake_files_problem() -> str:
    """Return what to do if pyfakefs has replaced the module `os` in raftkv, or else ""."""
    if not type(os).__module__.startswith("pyfakefs"):
        return ""
    return (
        "pyfakefs hides the nodes' files; start the cluster before it, and list raftkv's modules in its "
        "additional_skip_names"
    )
