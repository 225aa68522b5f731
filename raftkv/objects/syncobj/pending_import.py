"""Keeps an object from serving an empty state while PySyncObj's journal or dump still holds the real one.

The node runs meanwhile, because it must take part in the import, or receive its result from another node.
"""

import threading
from pathlib import Path
from typing import Any, Final

import_command: Final = threading.Event()
"""Set during `raftkv import pysyncobj`. Its object counts as ready, since a constructor may wait for that."""


def refusal_for(conf: Any) -> str:
    """Return why an object with `conf` must not serve its initial state, or "" if PySyncObj has left no data."""
    for name in (conf.journalFile, conf.fullDumpFile):
        if name and (file := Path(name).absolute()).is_file() and file.stat().st_size:
            return (
                f"{file} holds PySyncObj's state, which this cluster has not imported. On one node, run `raftkv import "
                "pysyncobj`, or call takeOver without waiting for isReady. To start empty instead, rename PySyncObj's "
                "journal and dump, and restart the program"
            )
    return ""
