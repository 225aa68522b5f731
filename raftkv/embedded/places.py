"""The runs of this process by node name and place: a data directory, or an ephemeral node's peer address."""

import threading
import weakref
from dataclasses import dataclass
from pathlib import Path

from raftkv.embedded.run import Run, runs
from raftkv.errors import Unavailable
from raftkv.server.config.settings import Address, NodeSettings
from raftkv.storage.disk import LOCK_PATH
from raftkv.storage.meeting_point import has_socket
from raftkv.support.forks import per_process

_Place = tuple[str, Path | Address]


@dataclass(frozen=True, eq=False)
class Started[Owner]:
    """A run with its owner, its place, and the lock file that it has opened."""

    owner: Owner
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

    def has_directory(self) -> bool:
        """Return whether the run has a directory, and the program has neither deleted nor replaced it."""
        return self.lock_file is not None and self.lock_file == _lock_file_in(self.place)

    def was_deleted(self) -> bool:
        """Return whether the run has lost its directory, and no shared node can be reached in its place."""
        _, directory = self.place
        if not isinstance(directory, Path) or self.lock_file is None or self.has_directory():
            return False
        return not has_socket(directory)


class Places[Owner]:
    """A thread-safe record of runs. A forked child finds none of its parent's."""

    def __init__(self) -> None:
        self._started: dict[Run | None, Started[Owner]] = {}
        self._locks = per_process(weakref.WeakValueDictionary[_Place, threading.Condition])
        self._locks_guard = per_process(threading.RLock)

    def lock_for(self, settings: NodeSettings) -> threading.Condition:
        """Return the reentrant lock that lets one thread at a time start a node in this place."""
        with self._locks_guard():
            return self._locks().setdefault(_place_of(settings), threading.Condition())

    def remember(self, owner: Owner, settings: NodeSettings, run: Run) -> None:
        """Record that `owner` has `run`, which has opened its directory."""
        place = _place_of(settings)
        self._started[run] = Started(owner, place, run, _lock_file_in(place))

    def forget(self, run: Run) -> None:
        """Drop the record of `run`."""
        self._started.pop(run, None)

    def find(self, run: Run | None) -> Started[Owner] | None:
        """Return the record of `run`, unless that has ended."""
        return self._started.get(run) if run in runs else None

    def running(self, settings: NodeSettings) -> list[Started[Owner]]:
        """Return the runs with this name and place."""
        place = _place_of(settings)
        return [started for started in self._started.copy().values() if started.place == place and started.run in runs]


def _lock_file_in(place: _Place) -> tuple[int, int] | None:
    _, directory = place
    try:
        found = (directory / LOCK_PATH).stat() if isinstance(directory, Path) else None
    except OSError:
        return None
    return found and (found.st_dev, found.st_ino)


def _place_of(settings: NodeSettings) -> _Place:
    return settings.name, settings.peer if settings.data_dir is None else settings.data_dir.resolve()
