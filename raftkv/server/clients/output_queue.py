"""`OutputQueue`: the encoded output that one client has yet to be sent. `SharedPieces`: what several queues hold at once.

A transport keeps the whole of a buffer until its last byte is sent, TLS copies it, and neither says how much memory that
takes. So output waits here, where it can be measured and shared, and a transport gets more only once it is empty.
"""

from collections import deque
from typing import Final

SLICE_BYTES: Final = 256 << 10
"""The most that is copied for one write: by joining short pieces, or by TLS."""

_REFERENCE_BYTES: Final = 16
"""The memory that a piece takes in each queue that holds it."""

_PIECE_BYTES: Final = 128
"""The memory that a shared piece takes once, beyond its own bytes."""


class SharedPieces:
    """The memory of the pushes in a node's queues. A piece counts once, however many queues hold it."""

    __slots__ = ("_holders", "size_bytes")

    def __init__(self) -> None:
        self._holders: dict[int, int] = {}
        self.size_bytes = 0

    def __contains__(self, piece: bytes) -> bool:
        return id(piece) in self._holders

    def add(self, pieces: list[bytes]) -> None:
        """Count one more holder of each of `pieces`. It must keep them until it calls `remove`."""
        holders = self._holders
        for piece in pieces:
            count = holders.get(key := id(piece), 0)
            holders[key] = count + 1
            self.size_bytes += _REFERENCE_BYTES if count else _REFERENCE_BYTES + _PIECE_BYTES + len(piece)

    def remove(self, pieces: list[bytes]) -> None:
        """Undo `add` for those of `pieces` that it has counted."""
        holders = self._holders
        for piece in pieces:
            if count := holders.pop(key := id(piece), 0):
                self.size_bytes -= _REFERENCE_BYTES if count > 1 else _REFERENCE_BYTES + _PIECE_BYTES + len(piece)
                if count > 1:
                    holders[key] = count - 1


class OutputQueue:
    """The pieces of one client's output, in order. It removes each from `shared` when it lets go of it."""

    __slots__ = ("_offset", "_pieces", "_shared", "_taken", "held_bytes", "splits_pieces", "waiting_bytes")

    def __init__(self, shared: SharedPieces) -> None:
        self._shared = shared
        self._pieces: deque[bytes] = deque()
        self._offset = 0  # how much of the first piece has been taken
        self._taken: list[bytes] = []  # the pieces that the transport may still refer to
        self.splits_pieces = False
        """Whether the transport copies what it is given, so that a long piece must be taken in slices."""
        self.waiting_bytes = 0
        """What has not been taken."""
        self.held_bytes = 0
        """The size of all pieces that are kept in memory. Each counts in full until all of it has been sent."""

    def append(self, piece: bytes) -> None:
        """Add `piece` at the end."""
        if size := len(piece):
            self._pieces.append(piece)
            self.waiting_bytes += size
            self.held_bytes += size

    def take(self) -> bytes | memoryview:
        """Return what to write next: short pieces joined, or without a copy a long one or a slice of it.

        A long push is always sliced, so that the transport reports the progress of a subscriber that reads slowly.
        """
        pieces = self._pieces
        if self.waiting_bytes <= SLICE_BYTES and not self._offset:
            data = b"".join(pieces)
            self._taken += pieces
            pieces.clear()
            self.waiting_bytes = 0
            return data
        parts: list[memoryview] = []
        splits = self.splits_pieces or pieces[0] in self._shared
        room = size = SLICE_BYTES if splits else max(SLICE_BYTES, len(pieces[0]))
        while pieces and room:
            if parts and len(pieces[0]) > room:
                break
            parts.append(part := memoryview(pieces[0])[self._offset : self._offset + room])
            room -= len(part)
            self._offset += len(part)
            if self._offset == len(pieces[0]):
                self._offset = 0
                self._taken.append(pieces.popleft())
        self.waiting_bytes -= size - room
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def sent(self) -> None:
        """Let go of what has been taken, because the transport is empty."""
        if self._shared.size_bytes:
            self._shared.remove(self._taken)
        self._taken.clear()
        self.held_bytes = self.waiting_bytes + self._offset

    def clear(self) -> None:
        """Let go of everything."""
        self._taken += self._pieces
        self._pieces.clear()
        self.waiting_bytes = self._offset = 0
        self.sent()
