"""The calls behind a typed snapshot, for an edited class that cannot load the snapshot itself.

Before machine version 7, such a state stayed in the journal, so an edited class could replay all its calls. The history
preserves that. It is discarded once it exceeds a limit, because a machine's storage must not grow with its age.
"""

import zlib
from collections.abc import Iterator
from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from raftkv.errors import UnknownFormat
from raftkv.objects.machine.records import Call, CallHistory

MAX_BYTES: Final = 512 << 10
"""Every snapshot repeats the history. Two of them and the journal between them must fit in the smallest quota."""
_CHUNK_BYTES: Final = 2 << 10
"""A smaller chunk is compressed again together with the next calls."""
_calls: Final = msgpack.Decoder(list[tuple[Call, int]])


def extended(history: CallHistory | None, calls: list[tuple[Call, int]]) -> CallHistory | None:
    """Return `history` followed by `calls` with their log times, or None if that is too large."""
    if history is None or not calls:
        return history
    # Random ids do not compress, and only their presence affects a call. A replay ends with a check of the state.
    calls = [(replace(call, id=b"-" if call.id else b"", checked=True), time_ms) for call, time_ms in calls]
    chunks = list(history.chunks)
    if chunks and len(chunks[-1]) < _CHUNK_BYTES:
        calls = _decoded(chunks.pop()) + calls
    chunks.append(zlib.compress(msgpack.encode(calls)))
    if len(history.state) + sum(map(len, chunks)) > MAX_BYTES:
        return None
    return replace(history, chunks=chunks)


def calls_in(history: CallHistory) -> Iterator[tuple[Call, int]]:
    """Yield the calls with their log times. Raise `UnknownFormat` if they are malformed."""
    for chunk in history.chunks:
        yield from _decoded(chunk)


def _decoded(chunk: bytes) -> list[tuple[Call, int]]:
    try:
        return _calls.decode(zlib.decompress(chunk))
    except (zlib.error, ValueError, RecursionError) as error:
        raise UnknownFormat(f"the calls in the snapshot are malformed: {error}") from error
