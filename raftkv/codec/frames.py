"""Framing of the peer protocol: two streams on one connection, so that a large payload does not delay a small one.

Each payload belongs to the CONTROL or the BULK stream, and is split into frames of at most 256 KiB. `FrameSender` sends
control frames first, even in the middle of a bulk payload. `FrameDecoder` reassembles each stream.

Invariants:

- The payloads of one stream arrive in the order in which they were queued, each whole or not at all.
- A control payload waits for at most one bulk frame, besides what `take` has already returned.
- A corrupt frame is rejected: one CRC-32C covers the header and the data.
- Lengths are checked against the limits before memory is allocated, and the work is linear in the input.

A frame is a 16-byte big-endian header followed by its part of the payload::

    u8  magic and version   0xA1: 0xA for raftkv, 1 for this layout
    u8  kind                the payload's type, passed to the receiver unchanged
    u8  flags               bit 0: more frames of this payload follow on this stream; the other bits are 0
    u8  stream              0 for control, 1 for bulk
    u32 group               the Raft group; always 0 for now
    u32 length              of the part that follows, at most 262144
    u32 crc32c              of the preceding 12 bytes and the part

This module does no I/O and does not interpret payloads. The CRC detects accidental corruption, not tampering.
"""

import enum
import struct
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import cast

from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.errors import ProtocolError

MAGIC_AND_VERSION = 0xA1
MAX_PART_BYTES = 256 * 1024
MAX_PAYLOAD_BYTES = 81 * 1024 * 1024
"""The maximum payload: an 80 MiB entry plus the message around it."""

_FIELDS = struct.Struct(">BBBBII")
_CRC = struct.Struct(">I")
_HEADER = struct.Struct(">BBBBIII")  # _FIELDS followed by _CRC
HEADER_BYTES = _HEADER.size
_MORE = 1

_Frame = bytes | Callable[[], bytes]


class Stream(enum.IntEnum):
    """The stream that carries a payload."""

    CONTROL = 0
    """Small, urgent messages: heartbeats, votes and acknowledgements."""
    BULK = 1
    """Messages that can be large."""


class Payload(Struct, frozen=True, gc=False):
    """A completely received payload."""

    kind: int
    stream: int
    group: int
    data: bytes


def encode_frame(kind: int, stream: int, group: int, part: bytes | memoryview, more: bool) -> bytes:
    """Encode one frame. `part` must be at most `MAX_PART_BYTES` long."""
    fields = _FIELDS.pack(MAGIC_AND_VERSION, kind, _MORE if more else 0, stream, group, len(part))
    crc = crc32c(part, crc32c(fields))
    return b"".join((fields, _CRC.pack(crc), part))


class FrameSender:
    """Queues payloads and encodes them as frames, sending control frames before bulk frames.

    Args:
        group: the Raft group to put in the frame headers.
        max_control_bytes, max_bulk_bytes: the capacity of each queue. An empty queue accepts a payload of any size.
        part_bytes: the size of the parts that a large payload is split into; at most `MAX_PART_BYTES`.
    """

    def __init__(
        self,
        group: int = 0,
        max_control_bytes: int = 4 << 20,
        max_bulk_bytes: int = 128 << 20,
        part_bytes: int = MAX_PART_BYTES,
    ) -> None:
        self._part_bytes = part_bytes
        self._group = group
        self._bounds = (max_control_bytes, max_bulk_bytes)
        # The frames of a multi-frame payload are encoded lazily, to avoid holding two copies of it.
        self._queues: tuple[deque[_Frame], deque[_Frame]] = (deque(), deque())
        self._queued_bytes = [0, 0]
        self.split_bytes = 0
        """The part of `queued_bytes` that belongs to payloads of several frames."""

    def __bool__(self) -> bool:
        """Return whether any frame is queued."""
        return bool(self._queues[0] or self._queues[1])

    @property
    def queued_bytes(self) -> int:
        """The number of queued payload bytes."""
        return sum(self._queued_bytes)

    def queue(self, kind: int, stream: Stream, data: bytes) -> bool:
        """Queue a payload. Return False, changing nothing, if its queue is full.

        Raises:
            ValueError: `data` exceeds `MAX_PAYLOAD_BYTES`.
        """
        if len(data) > MAX_PAYLOAD_BYTES:
            raise ValueError(f"a payload has {len(data)} bytes; at most {MAX_PAYLOAD_BYTES} can be sent")
        waiting = self._queues[stream]
        if waiting and self._queued_bytes[stream] + len(data) > self._bounds[stream]:
            return False
        self._queued_bytes[stream] += len(data)
        if len(data) <= self._part_bytes:
            waiting.append(encode_frame(kind, stream, self._group, data, False))
        else:
            self.split_bytes += len(data)
            view = memoryview(data)
            for begin in range(0, len(data), self._part_bytes):
                stop = begin + self._part_bytes
                waiting.append(partial(encode_frame, kind, stream, self._group, view[begin:stop], stop < len(data)))
        return True

    def take(self, max_bytes: int) -> bytes:
        """Dequeue whole frames totaling at least `max_bytes`. A shorter result means that the queues are empty."""
        control, bulk = self._queues
        frames: list[bytes] = []
        while max_bytes > 0 and (waiting := control or bulk):
            first = waiting.popleft()
            frame = first if isinstance(first, bytes) else first()
            if frame is not first:
                self.split_bytes -= len(frame) - HEADER_BYTES
            frames.append(frame)
            max_bytes -= len(frame)
            self._queued_bytes[waiting is bulk] -= len(frame) - HEADER_BYTES
        return b"".join(frames)


class FrameDecoder:
    """Reassembles payloads from received bytes.

    `max_payload_bytes` may be changed at any time. It is small before the handshake and large after it.
    """

    def __init__(self, max_payload_bytes: int = MAX_PAYLOAD_BYTES) -> None:
        self.max_payload_bytes = max_payload_bytes
        self._pending = bytearray()
        self._need = HEADER_BYTES  # the length that `_pending` must reach to contain a whole frame
        self._partial = [bytearray(), bytearray()]  # the incomplete multi-frame payload of each stream
        self._kinds = [(0, 0), (0, 0)]

    def feed(self, data: bytes) -> list[Payload]:
        """Consume `data` and return the payloads that it completes.

        Raises:
            ProtocolError: a frame is invalid, or a limit is exceeded. The decoder must not be used again.
        """
        if self._pending:
            self._pending += data
            if len(self._pending) < self._need:
                return []
            data = cast("bytes", self._pending)
            self._pending = bytearray()
            self._need = HEADER_BYTES
        payloads: list[Payload] = []
        position, end = 0, len(data)
        while end - position >= HEADER_BYTES:
            version, kind, flags, stream, group, length, crc = _HEADER.unpack_from(data, position)
            if version != MAGIC_AND_VERSION or stream > 1 or flags & ~_MORE or length > MAX_PART_BYTES:
                raise _bad_header(version, flags, stream, length)
            if len(self._partial[stream]) + length > self.max_payload_bytes:
                raise ProtocolError(f"a payload has more than {self.max_payload_bytes} bytes")
            stop = position + HEADER_BYTES + length
            if stop > end:
                self._need = stop - position
                break
            split = flags or self._partial[stream]
            begin = position + HEADER_BYTES
            part = memoryview(data)[begin:stop] if split else data[begin:stop]  # `_collect` makes the only copy
            if crc32c(part, crc32c(data[position : position + _FIELDS.size])) != crc:
                raise ProtocolError(f"a frame of {length} bytes has a wrong checksum: it was damaged in transit")
            if split:
                self._collect(payloads, kind, stream, group, part, more=bool(flags))
            else:
                payloads.append(Payload(kind, stream, group, bytes(part)))
            position = stop
        if position < end:
            self._pending = bytearray(memoryview(data)[position:])
        return payloads

    def _collect(
        self, payloads: list[Payload], kind: int, stream: int, group: int, part: bytes | memoryview, *, more: bool
    ) -> None:
        """Add `part` to the multi-frame payload of its stream, and append the payload to `payloads` when complete."""
        buffer = self._partial[stream]
        if not buffer:
            if not part:
                raise ProtocolError("a frame is empty although more of its payload follows")
            self._kinds[stream] = (kind, group)
        elif self._kinds[stream] != (kind, group) or not part:
            raise ProtocolError("a frame does not continue the payload before it on its stream")
        buffer += part
        if not more:
            # A large payload keeps the buffer, because copying tens of megabytes would delay the event loop.
            data = cast("bytes", buffer) if len(buffer) > MAX_PART_BYTES else bytes(buffer)
            payloads.append(Payload(kind, stream, group, data))
            self._partial[stream] = bytearray()


def _bad_header(version: int, flags: int, stream: int, length: int) -> ProtocolError:
    if (version, flags) in ((0x16, 1), (0x16, 3)):  # a TLS handshake record
        return ProtocolError("the other side uses TLS, and this node has no --tls-cert")
    if version >> 4 != MAGIC_AND_VERSION >> 4:
        return ProtocolError("the bytes are not raftkv's peer protocol; is a client talking to the peer port?")
    if version != MAGIC_AND_VERSION:
        return ProtocolError(
            f"a frame has layout version {version & 15}; this node knows version {MAGIC_AND_VERSION & 15}"
        )
    if length > MAX_PART_BYTES:
        return ProtocolError(f"a frame claims {length} bytes; at most {MAX_PART_BYTES} are allowed")
    return ProtocolError(f"a frame has stream {stream} and flags {flags}, which this node does not know")
