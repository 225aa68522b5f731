"""The least of gRPC that a load generator needs: one HTTP/2 connection without TLS, with one call at a time.

etcd's JSON gateway would add a translation to etcd's side of a measurement, and a full gRPC library would cost the
generator several times what a RESP request does.
"""

import asyncio
import struct
from collections import defaultdict
from typing import Any

from raftkv_bench.polling import BenchmarkFailed

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GO_AWAY, _WINDOW = 0, 1, 3, 4, 6, 7, 8
_END_STREAM = _ACKNOWLEDGED = 1
_END_HEADERS = 4
_INITIAL_WINDOW_SETTING = 4
_WINDOW_BYTES = 1 << 30
"""More than a trial receives, so the window is never extended."""


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 0x80 else bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


def message(*fields: int | bytes) -> bytes:
    """Encode a protobuf message whose fields are numbered from 1."""
    return b"".join(
        _varint(number << 3) + _varint(value)
        if isinstance(value, int)
        else _varint(number << 3 | 2) + _varint(len(value)) + value
        for number, value in enumerate(fields, 1)
    )


def fields_of(data: bytes) -> defaultdict[int, list[Any]]:
    """Decode a protobuf message of integers and strings into the values of each field number."""
    found: defaultdict[int, list[Any]] = defaultdict(list)
    position = 0
    while position < len(data):
        tag, position = _read_varint(data, position)
        number, position = _read_varint(data, position)
        if tag & 7:
            found[tag >> 3].append(data[position : position + number])
            position += number
        else:
            found[tag >> 3].append(number)
    return found


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    number = shift = 0
    while True:
        byte = data[position]
        number, shift, position = number | (byte & 0x7F) << shift, shift + 7, position + 1
        if byte < 0x80:
            return number, position


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + struct.pack("!BBI", kind, flags, stream) + payload


class Channel:
    """A gRPC connection. Requests must be small: the server's flow control is not tracked."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer
        self._stream = -1
        self._method = b""
        self._received = b""
        writer.write(
            _PREFACE
            + _frame(_SETTINGS, 0, 0, struct.pack("!HI", _INITIAL_WINDOW_SETTING, _WINDOW_BYTES))
            + _frame(_WINDOW, 0, 0, _WINDOW_BYTES.to_bytes(4))
        )

    async def call(self, method: bytes, request: bytes, *, streaming: bool = False) -> bytes:
        """Send a request and return the next response. Successive `streaming` calls of a method share its stream."""
        frames = b""
        if not (streaming and method == self._method):
            self._stream, self._method = self._stream + 2, method
            # HPACK, from the static table: POST, http, then :path, :authority and content-type with literal values.
            headers = b"\x83\x86\x04%c%b\x01\x04etcd\x0f\x10\x10application/grpc" % (len(method), method)
            frames = _frame(_HEADERS, _END_HEADERS, self._stream, headers)
        body = struct.pack("!BI", 0, len(request)) + request
        self._writer.write(frames + _frame(_DATA, 0 if streaming else _END_STREAM, self._stream, body))
        return await self.receive()

    async def receive(self) -> bytes:
        """Return the next response of the current call.

        Raises:
            BenchmarkFailed: The call ended without one.
        """
        while len(self._received) < (end := 5 + int.from_bytes(self._received[1:5])):
            head = await self._reader.readexactly(9)
            payload = await self._reader.readexactly(int.from_bytes(head[:3]))
            kind, flags, stream = struct.unpack("!BBI", head[3:])
            if kind in (_SETTINGS, _PING) and not flags & _ACKNOWLEDGED:
                self._writer.write(_frame(kind, _ACKNOWLEDGED, 0, payload if kind == _PING else b""))
            elif kind == _DATA:
                self._received += payload
            elif kind == _GO_AWAY or (stream == self._stream and (kind == _RESET or flags & _END_STREAM)):
                raise BenchmarkFailed(f"the gRPC call {self._method.decode()} failed")
        response, self._received = self._received[5:end], self._received[end:]
        return response
