"""The keyspace for reads outside the log, which charges for every lookup whether or not the command counts it.

Commands count the elements that they visit, but a command may also look up many keys, long names, or the same long
value many times. This charge moves such a read off the event loop, and ends it at the limit for background reads. It is
not a machine rule, because reads change nothing.

It also adds the `ORDERED` rows to `read_bytes`, which bounds the replies of a loop iteration. They hold the registry, the
histories of watches, tasks and libraries. An entry's `read_bytes` is a machine rule, and leaves them out.
"""

from collections.abc import Iterator
from typing import Final

from raftkv.kv.rows.encoding import ORDERED
from raftkv.kv.state.keyspace import ONE_VISIT_BYTES, SEEK_STEPS, Keyspace

_FREE_STEPS: Final = 4_000
"""Lookups are charged once they have taken this many steps, so that ordinary reads pay nothing."""

_BYTES_SHIFT: Final = 11
"""A lookup costs one step, plus one per 2**11 bytes of row key and value."""

_ORDERED: Final = ORDERED[0]


class MeteredKeyspace(Keyspace):
    """A `Keyspace` that counts lookups as work. Each is charged at the next one, so a single long value is never
    refused."""

    _unpaid = 0

    def row(self, name: bytes) -> bytes | None:
        if self._unpaid > _FREE_STEPS:
            self._pay()
        found = self._rows.get(name)
        self._unpaid += 1 + (len(name) + len(found or b"") >> _BYTES_SHIFT)
        if found and name[0] == _ORDERED:
            self.read_bytes += len(found)
        return found

    def ordered_rows(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        for row in self._rows.scan(start, end):
            self.read_bytes += len(row[1])
            yield row

    def _look_up_together(self, names: list[bytes]) -> list[bytes | None]:
        if self._unpaid > _FREE_STEPS:
            self._pay()
        found = list(map(self._rows.get, names))
        self._unpaid += sum(map(len, filter(None, found))) >> _BYTES_SHIFT
        return found

    def elements(self, start: bytes, end: bytes, *, backwards: bool = False) -> Iterator[tuple[bytes, bytes]]:
        if self._unpaid > _FREE_STEPS:
            self._pay()
        self._unpaid += SEEK_STEPS
        return super().elements(start, end, backwards=backwards)

    def count_few(self, start: bytes, end: bytes) -> int:
        count = len([*self._rows.scan(start, end)]) if start < end else 0
        self.work(SEEK_STEPS)
        self.spend(count)
        return count

    def _counted(self, found: Iterator[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        for row in found:
            size = len(row[0]) + len(row[1])
            if size < ONE_VISIT_BYTES and self._visits:  # all that `visit` does then, without its three calls
                self._visits -= 1
            else:
                self.visit(size)
            yield row

    def _pay(self) -> None:
        steps, self._unpaid = self._unpaid, 0
        self.work(steps)
