"""CRC-32C (Castagnoli), the checksum of log records, small files, snapshot chunks and peer frames.

`crc32c(data)` returns the checksum of `data`, and `crc32c(more, previous)` continues one. The implementation is always
compiled code: a pure-Python one would block the event loop for long enough to cause elections.
"""

from typing import Final

from fastcrc import crc32

crc32c: Final = crc32.iscsi
