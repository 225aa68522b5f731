"""`Listener`: the handle of a callback that reports changes, and the thread that reports leader changes."""

import inspect
import os
import threading
import weakref
from collections.abc import Callable
from typing import Final, NoReturn, Self

from raftkv.errors import InvalidArguments, InvalidRequest
from raftkv.support.events import event_logger

_events: Final = event_logger()
_LEADER_POLL_SECONDS: Final = 0.05


class Listener:
    """A registered callback, from `ReplicatedDict.on_change` or `Node.on_leader_change`.

    It stays registered until `close` or the end of its ``with`` block, even if the program drops this handle. It is
    called in this process only.
    """

    def __init__(self, stop: Callable[[], object]) -> None:
        self._stop = stop

    def close(self) -> None:
        """Stop calling the callback. A call that is running finishes."""
        self._stop()

    def __reduce__(self) -> NoReturn:
        raise InvalidRequest("a listener belongs to its process and cannot be pickled; register the callback there")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()


reporting: Final[weakref.WeakKeyDictionary[object, str]] = weakref.WeakKeyDictionary()
"""The threads and tasks that are running callbacks, each with what it reports."""


def _warn_in_child() -> None:
    """A child that relied on a callback would never hear of a change. Running it in every child would repeat its effects."""
    for source in set(reporting.values()):
        _events.warning("callback_not_inherited", source=source)
    reporting.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_warn_in_child)


def check_callback(name: str, callback: object, *, awaited: bool = False) -> None:
    """Raise `InvalidArguments` unless `callback` can be called. A coroutine function must be `awaited`."""
    if not callable(callback):
        raise InvalidArguments(f"{name} has type {type(callback).__name__}; it must be a function")
    if inspect.iscoroutinefunction(callback) and not awaited:
        raise InvalidArguments(f"{name} is a coroutine function, which nothing would await; pass a plain function")


class LeaderListeners:
    """Calls back when the result of `leader` changes. Its thread runs only while there are callbacks and `running`."""

    def __init__(self, name: str, leader: Callable[[], str | None], running: Callable[[], bool]) -> None:
        self._name, self._leader, self._running = name, leader, running
        self._lock = threading.Lock()
        self._told: dict[object, tuple[Callable[[str | None], object], str | None]] = {}
        """Each callback with the leader that it knows."""
        self._held: dict[object, object] = {}
        self._thread: threading.Thread | None = None

    def add(self, callback: Callable[[str | None], object], node: object) -> Listener:
        """Register `callback` for the changes from now on. It holds `node` until it is removed."""
        key, known = object(), self._leader()
        with self._lock:
            self._told[key] = callback, known
            self._held[key] = node
        self.resume()
        return Listener(lambda: self._remove(key))

    def _remove(self, key: object) -> None:
        with self._lock:
            self._told.pop(key, None)
            self._held.pop(key, None)

    def resume(self) -> None:
        """Start the thread if it is needed."""
        with self._lock:
            if self._told and self._running() and self._thread is None:
                self._thread = threading.Thread(target=self._main, name=f"raftkv-{self._name}-leader", daemon=True)
                reporting[self._thread] = f"on_leader_change of {self._name}"
                self._thread.start()

    def _main(self) -> None:
        pause = threading.Event()
        while True:
            running = self._running()
            self._report(self._leader() if running else None)
            with self._lock:
                if not self._told or not (running or self._running()):
                    reporting.pop(self._thread, None)
                    self._thread = None
                    return
            pause.wait(_LEADER_POLL_SECONDS)

    def _report(self, leader: str | None) -> None:
        for key, (callback, known) in tuple(self._told.items()):
            with self._lock:
                if known == leader or key not in self._told:
                    continue
                self._told[key] = callback, leader
            try:
                callback(leader)
            except Exception:
                _events.exception("callback_failed", source="on_leader_change")
