"""A simulated disk that knows what is held on it, for tests of what lets go of it."""

from __future__ import annotations

import random

from raftkv.sim.env.disk import SimDisk, SimFile


class Watched(SimDisk):
    """The disk. `held` are the files that are open, and the locks that are not free."""

    def __init__(self, *, capacity_bytes: int | None = None) -> None:
        super().__init__(random.Random(1), capacity_bytes=capacity_bytes)
        self._handed_out: list[SimFile] = []

    def open(self, path: str) -> SimFile:
        return self._watch(super().open(path))

    def create(self, path: str) -> SimFile:
        return self._watch(super().create(path))

    def _watch(self, file: SimFile) -> SimFile:
        self._handed_out.append(file)
        return file

    def restart(self) -> None:
        super().restart()
        self._handed_out.clear()

    @property
    def held(self) -> list[str]:
        return [file.path for file in self._handed_out if file.is_open] + [
            path for path, shares in self.locks.items() if shares
        ]
