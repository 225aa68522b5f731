"""Frames: how payloads of any size travel between nodes on one connection, without a large one delaying a small one.

A payload belongs to one of two streams, CONTROL or BULK, and is cut into frames of at most 256 KiB. `FrameSender` writes control
frames before bulk frames, also in the middle of a bulk payload; `FrameDecoder` puts each stream together again. What always holds:

- Payloads of one stream arrive in the order in which they were queued, whole or not at all.
- At most one bulk frame leaves before a control payload that was queued after it (plus what `take` had already handed out).
- A frame with any bit changed is refused: header and payload are under one CRC32C.
- Lengths are compared with the bounds before anything is kept for them, and the work is linear in the bytes fed.

A frame is a header of 16 bytes, big-endian, and its part of the payload::

    u8  magic and version   0xA1: 0xA for raftkv, 1 for this layout
    u8  kind                what the payload is, given to the receiver unchanged
    u8  flags               bit 0: more frames of this payload follow on this stream; other bits are 0
    u8  stream              0 control, 1 bulk
    u32 group               the Raft group; 0 until there are several
    u32 length              of the part that follows, at most 262144
    u32 crc32c              of the 12 bytes before it and the part

There are no sockets here, and nothing is known of what payloads mean. A CRC finds damage, not an attacker.
"""

from __future__ import annotations

import enum
import struct
from collections import deque
from collections.abc import Callable
from functools import partial

from msgspec import Struct

from raftkv.codec.checksum import crc32c
from raftkv.errors import ProtocolError

MAGIC_AND_VERSION = 0xA1
MAX_PART_BYTES = 256 * 1024
MAX_PAYLOAD_BYTES = 65 * 1024 * 1024
"""The largest payload: an entry of 64 MiB and what surrounds it."""

_FIELDS = struct.Struct(">BBBBII")
_CRC = struct.Struct(">I")
_HEADER = struct.Struct(">BBBBIII")  # the two together
HEADER_BYTES = _HEADER.size
_MORE = 1

_Frame = bytes | Callable[[], bytes]


class Stream(enum.IntEnum):
    """Which queue a payload travels in."""

    CONTROL = 0
    """Small and urgent: heartbeats, votes, acknowledgements."""
    BULK = 1
    """Everything that can be large."""


class Payload(Struct, frozen=True, gc=False):
    """A payload that has arrived whole."""

    kind: int
    stream: int
    group: int
    data: bytes


def encode_frame(kind: int, stream: int, group: int, part: bytes | memoryview, more: bool) -> bytes:
    """One frame around `part`, which holds at most MAX_PART_BYTES."""
    fields = _FIELDS.pack(MAGIC_AND_VERSION, kind, _MORE if more else 0, stream, group, len(part))
    crc = crc32c(bytes(part), crc32c(fields))  # bytes stay the same object
    return b"".join((fields, _CRC.pack(crc), part))


class FrameSender:
    """Payloads to bytes, control before bulk.

    Args:
        group: the Raft group that the frames name.
        max_control_bytes, max_bulk_bytes: what each queue holds at most. A payload is taken into an empty queue whatever its size.
        part_bytes: the size of the frames that a large payload is cut into; at most MAX_PART_BYTES.
    """

    def __init__(
        self, group: int = 0, max_control_bytes: int = 4 << 20, max_bulk_bytes: int = 64 << 20, part_bytes: int = MAX_PART_BYTES
    ) -> None:
        self._part_bytes = part_bytes
        self._group = group
        self._bounds = (max_control_bytes, max_bulk_bytes)
        # Frames. Those of a payload that needs several are made when they leave, so that it is not kept twice.
        self._queues: tuple[deque[_Frame], deque[_Frame]] = (deque(), deque())
        self._queued_bytes = [0, 0]

    def __bool__(self) -> bool:
        """Whether anything waits to be taken."""
        return bool(self._queues[0] or self._queues[1])

    @property
    def queued_bytes(self) -> int:
        """Payload bytes that wait to be taken."""
        return sum(self._queued_bytes)

    def queue(self, kind: int, stream: Stream, data: bytes) -> bool:
        """Queue a payload; False when its queue is full, and then nothing has changed.

        Raises:
            ValueError: `data` is larger than any receiver takes.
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
            view = memoryview(data)
            for begin in range(0, len(data), self._part_bytes):
                stop = begin + self._part_bytes
                waiting.append(partial(encode_frame, kind, stream, self._group, view[begin:stop], stop < len(data)))
        return True

    def take(self, max_bytes: int) -> bytes:
        """The next frames to write, in whole frames: about `max_bytes`, at least one frame if anything waits. When they have fewer bytes,
        nothing waits any more."""
        control, bulk = self._queues
        frames: list[bytes] = []
        while max_bytes > 0 and (waiting := control or bulk):
            first = waiting.popleft()
            frame = first if isinstance(first, bytes) else first()
            frames.append(frame)
            max_bytes -= len(frame)
            self._queued_bytes[waiting is bulk] -= len(frame) - HEADER_BYTES
        return b"".join(frames)


class FrameDecoder:
    """Bytes to payloads.

    `max_payload_bytes` may be changed at any time: it is small before a handshake and large after it.
    """

    def __init__(self, max_payload_bytes: int = MAX_PAYLOAD_BYTES) -> None:
        self.max_payload_bytes = max_payload_bytes
        self._pending = bytearray()
        self._need = HEADER_BYTES  # bytes of `_pending` below which no frame is whole
        self._begun = (bytearray(), bytearray())  # on each stream, what has come of a payload of several frames
        self._kinds = [(0, 0), (0, 0)]

    def feed(self, data: bytes) -> list[Payload]:
        """The payloads that `data`, after everything fed before, completes.

        Raises:
            ProtocolError: the bytes are not frames, or a bound is exceeded. The decoder must not be fed again.
        """
        if self._pending:
            self._pending += data
            if len(self._pending) < self._need:
                return []
            data = bytes(self._pending)
            self._pending = bytearray()
            self._need = HEADER_BYTES
        payloads: list[Payload] = []
        position, end = 0, len(data)
        while end - position >= HEADER_BYTES:
            version, kind, flags, stream, group, length, crc = _HEADER.unpack_from(data, position)
            if version != MAGIC_AND_VERSION or stream > 1 or flags & ~_MORE or length > MAX_PART_BYTES:
                raise _bad_header(version, flags, stream, length)
            if len(self._begun[stream]) + length > self.max_payload_bytes:
                raise ProtocolError(f"a payload has more than {self.max_payload_bytes} bytes")
            stop = position + HEADER_BYTES + length
            if stop > end:
                self._need = stop - position
                break
            part = data[position + HEADER_BYTES : stop]
            if crc32c(part, crc32c(data[position : position + _FIELDS.size])) != crc:
                raise ProtocolError(f"a frame of {length} bytes has a wrong checksum: it was damaged on the way")
            if flags or self._begun[stream]:
                self._collect(payloads, kind, stream, group, part, more=bool(flags))
            else:
                payloads.append(Payload(kind, stream, group, part))
            position = stop
        if position < end:
            self._pending = bytearray(data[position:] if position else data)
        return payloads

    def _collect(self, payloads: list[Payload], kind: int, stream: int, group: int, part: bytes, *, more: bool) -> None:
        """`part` begins a payload of several frames, or continues that of its stream."""
        begun = self._begun[stream]
        if not begun:
            if not part:
                raise ProtocolError("a frame is empty although more of its payload follows")
            self._kinds[stream] = (kind, group)
        elif self._kinds[stream] != (kind, group) or not part:
            raise ProtocolError("a frame does not continue the payload before it on its stream")
        begun += part
        if not more:
            payloads.append(Payload(kind, stream, group, bytes(begun)))
            begun.clear()


def _bad_header(version: int, flags: int, stream: int, length: int) -> ProtocolError:
    if version >> 4 != MAGIC_AND_VERSION >> 4:
        return ProtocolError("the bytes are not raftkv's peer protocol; is a client talking to the peer port?")
    if version != MAGIC_AND_VERSION:
        return ProtocolError(f"a frame has layout version {version & 15}; this node knows version {MAGIC_AND_VERSION & 15}")
    if length > MAX_PART_BYTES:
        return ProtocolError(f"a frame claims {length} bytes; at most {MAX_PART_BYTES} are allowed")
    return ProtocolError(f"a frame has stream {stream} and flags {flags}, which this node does not know")
