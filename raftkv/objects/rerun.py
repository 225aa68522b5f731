"""The nodes of this process, by the place that each belongs to: its data directory, or an ephemeral node's peer address.

Notebooks and Streamlit run the code that starts a node again, while the first node still holds its directory and ports.
`Node.start` looks that one up here.
"""

from __future__ import annotations

import gc
import threading
import weakref
from dataclasses import dataclass
from pathlib import Path

from raftkv.forks import per_process
from raftkv.objects.run import Run, runs
from raftkv.server.settings import Address, NodeSettings
from raftkv.storage.disk import LOCK_PATH

_Place = tuple[str, Path | Address]


@dataclass(frozen=True, eq=False)
class Started:
    """A running node: the program's handle, its place, its run, and the lock file that it has opened."""

    handle: weakref.ref[object]
    place: _Place
    run: Run
    lock_file: tuple[int, int] | None


_started: list[Started] = []
_locks = per_process(weakref.WeakValueDictionary[_Place, threading.Condition])
_locks_guard = per_process(threading.RLock)


def lock_for(settings: NodeSettings) -> threading.Condition:
    """Return the reentrant lock that lets one thread at a time start a node in this place."""
    with _locks_guard():
        return _locks().setdefault(_place_of(settings), threading.Condition())


def remember(handle: object, settings: NodeSettings, run: Run) -> None:
    """Record that `handle` owns `run`, which has opened its directory."""
    forget(run)
    _started.append(Started(weakref.ref(handle), _place_of(settings), run, lock_file_of(settings)))


def forget(run: Run) -> None:
    """Drop the record of `run`."""
    for each in tuple(_started):
        if each.run is run:
            _started.remove(each)


def running_in_place_of(settings: NodeSettings) -> list[Started]:
    """Return the running nodes with this name and place."""
    place = _place_of(settings)
    return [each for each in tuple(_started) if each.place == place and each.run in runs]


def end_unreferenced(candidates: list[Started]) -> None:
    """Stop those of `candidates` that the program can no longer close."""
    if any(each.handle() is not None for each in candidates):
        gc.collect()  # a node is part of a reference cycle
    for each in candidates:
        if each.handle() is None:
            each.run.end()
            forget(each.run)


def lock_file_of(settings: NodeSettings) -> tuple[int, int] | None:
    """Identify the lock file in the node's directory. It differs once the program has deleted or replaced the directory."""
    try:
        found = None if settings.data_dir is None else (settings.data_dir / LOCK_PATH).stat()
    except OSError:
        return None
    return found and (found.st_dev, found.st_ino)


def _place_of(settings: NodeSettings) -> _Place:
    return settings.name, settings.peer if settings.data_dir is None else settings.data_dir.resolve()
