"""The nodes of this process, by the place that each belongs to: its data directory, or an ephemeral node's peer address.

Notebooks and Streamlit run the code that starts a node again, while the first node still holds its directory and ports.
`Node.start` looks that one up here. Threads and functions also open a directory a second time, so the node runs until
the last `Node` that the program still holds is closed.
"""

from __future__ import annotations

import asyncio
import gc
import inspect
import threading
import weakref
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from types import FrameType

from raftkv.errors import CannotListen, Unavailable
from raftkv.forks import per_process
from raftkv.objects.run import Run, runs, with_argument_names
from raftkv.server.settings import Address, NodeSettings
from raftkv.server.sockets import check_free
from raftkv.storage.disk import LOCK_PATH

_Place = tuple[str, Path | Address]


@dataclass(frozen=True, eq=False)
class Started:
    """A running node: the program's handle, its place, its run, and the lock file that it has opened."""

    handle: weakref.ref[object]
    place: _Place
    run: Run
    lock_file: tuple[int, int] | None

    def is_alive(self) -> bool:
        """Return whether the run has neither been closed nor stopped by itself."""
        try:
            self.run.check()
        except Unavailable:
            return False
        return True

    def has_directory(self, settings: NodeSettings) -> bool:
        """Return whether the directory in `settings` is still the one that the run has opened."""
        return self.lock_file is not None and self.lock_file == lock_file_of(settings)


_started: list[Started] = []
_locks = per_process(weakref.WeakValueDictionary[_Place, threading.Condition])
_locks_guard = per_process(threading.RLock)
ownership_lock = per_process(threading.RLock)
"""Held while a run passes from one `Node` to another, so that calls in other threads always find it."""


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


def _module_frame() -> FrameType | None:
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame


class ScriptRun:
    """The execution of the main script that this thread is in, if any. Streamlit gives each a thread and new globals."""

    def __init__(self) -> None:
        self._thread = threading.current_thread()
        # A reference to an ordinary program's globals could keep its unclosed files from being flushed at exit.
        frame = None if self._thread is threading.main_thread() else _module_frame()
        self._globals = frame.f_globals if frame is not None and frame.f_globals.get("__name__") == "__main__" else {}

    def replaces(self, earlier: ScriptRun, old: object, new: object) -> bool:
        """Return whether this repeats the finished run `earlier`, with `new` in the variable that had `old`."""
        if earlier._thread.is_alive() and earlier._thread is not self._thread:
            return False
        before, now = dict(earlier._globals), dict(self._globals)
        if before.get("__file__") != now.get("__file__") or any(value is old for value in now.values()):
            return False
        return any(value is old and now.get(name) is new for name, value in before.items())


def notebook_namespace() -> Mapping[str, object]:
    """Return the globals of the notebook cell or interactive statement that this thread runs. A script has none."""
    frame = _module_frame()
    if frame is None or frame.f_code.co_filename == frame.f_globals.get("__file__"):
        return {}
    return frame.f_globals


def variables_in(namespace: Mapping[str, object]) -> list[object]:
    """Return the values of a notebook's variables, without the output history in ``_``, ``__`` and ``_1``."""
    return [value for name, value in dict(namespace).items() if name.strip("_0123456789")]


def check_new_ports(settings: NodeSettings, running: NodeSettings) -> None:
    """Raise `CannotListen` if a port that `settings` adds to those of the `running` node is in use."""
    own_ports = {address.port for address in _addresses(running).values()}
    with ThreadPoolExecutor(1) as pool:  # the caller's thread may be running an event loop
        for name, address in _addresses(settings).items():
            if address.port not in own_ports and name not in settings.default_ports:
                try:
                    pool.submit(asyncio.run, check_free(name, address)).result()
                except CannotListen as error:
                    raise with_argument_names(error) from None


def _addresses(settings: NodeSettings) -> dict[str, Address]:
    named = {"client": settings.client, "peer": settings.peer, "admin": settings.admin, "sentinel": settings.sentinel}
    return {name: address for name, address in named.items() if address is not None and address.port}


def lock_file_of(settings: NodeSettings) -> tuple[int, int] | None:
    """Identify the lock file in the node's directory. It differs once the program has deleted or replaced the directory."""
    try:
        found = None if settings.data_dir is None else (settings.data_dir / LOCK_PATH).stat()
    except OSError:
        return None
    return found and (found.st_dev, found.st_ino)


def _place_of(settings: NodeSettings) -> _Place:
    return settings.name, settings.peer if settings.data_dir is None else settings.data_dir.resolve()
