"""The RDB types that only old files have: hashes of Redis before 2.6, and sorted sets of Redis before 4.0.

They are apart from `raftkv.kv.rdb`, because what RESTORE accepts is a machine rule.
"""

import io
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from raftkv.kv.rdb.format import Reader, refuse
from raftkv.kv.rows.encoding import HASH, SORTED_SET

_SPECIAL_SCORES: Final = {253: b"nan", 254: b"inf", 255: b"-inf"}
_LONG_LENGTH, _END = 254, 255


def _text_scores(reader: Reader) -> Iterator[bytes]:
    """Read members whose scores are text, after a length of one byte."""
    for _ in reader.counted():
        yield reader.string()
        size = reader.take(1)[0]
        yield _SPECIAL_SCORES.get(size) or reader.take(size)


def _iter_zipmap(data: bytes) -> Iterator[bytes]:
    """Yield fields and values. Each follows its length; a value also has the number of unused bytes after it."""
    stream = io.BytesIO(data[1:])  # the first byte is a count that stops at 254

    def take(size: int) -> bytes:
        found = stream.read(size)
        return found if len(found) == size else refuse()

    is_value = False
    while (size := take(1)[0]) != _END:
        if size == _LONG_LENGTH:
            size = int.from_bytes(take(4), "little")
        unused = take(1)[0] if is_value else 0
        yield take(size + unused)[:size]
        is_value = not is_value
    if stream.read(1):
        refuse()


OLD_TYPES: Final[dict[int, tuple[int, Callable[[Reader], Iterable[bytes]]]]] = {
    3: (SORTED_SET, _text_scores),
    9: (HASH, lambda reader: reader.packed(_iter_zipmap, 2)),
}
