"""A simulated disk that tracks open files and locks, for tests of resource leaks."""

import random

from raftkv.sim.env.disk import SimDisk, SimFile


class Watched(SimDisk):
    """A `SimDisk` whose `held` lists the open files and the held locks."""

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
