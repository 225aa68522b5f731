"""The checksum of DUMP payloads and RDB files: Redis's variant of CRC-64."""

from typing import Final

import anycrc

_REDIS: Final = anycrc.Model("CRC64-REDIS")


def crc64(data: bytes, remainder: int = 0) -> int:
    """Return the checksum of `data`. To continue an input, pass the checksum of its earlier part as `remainder`."""
    return int(_REDIS.calc(data, remainder))
