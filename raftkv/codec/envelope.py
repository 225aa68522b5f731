"""The envelope of small files that are written whole: a magic number, version, length and CRC before the payload.

::

    offset  size
    0       8     magic: identifies the kind of file
    8       2     format version (all numbers are little-endian)
    10      2     zero
    12      4     length of the payload
    16      4     CRC-32C of the first 16 bytes and the payload
    20      …     payload

The envelope is the same in every format version, so a newer file can be distinguished from a corrupt one.
"""

import struct

from raftkv.codec.checksum import crc32c

_HEADER = struct.Struct("<8sHHI")
_CRC = struct.Struct("<I")
ENVELOPE_BYTES = _HEADER.size + _CRC.size


class Damaged(Exception):
    """The envelope is truncated, corrupt, or of another kind of file. The message says which."""


class UnknownVersion(Exception):
    """The envelope is intact, but has a format version that this release does not support."""


def wrap(magic: bytes, version: int, payload: bytes) -> bytes:
    """Return `payload` in an envelope. `magic` must be 8 bytes long."""
    header = _HEADER.pack(magic, version, 0, len(payload))
    return header + _CRC.pack(crc32c(payload, crc32c(header))) + payload


def unwrap(magic: bytes, version: int, data: bytes) -> bytes:
    """Return the payload of the envelope at the start of `data`. Trailing bytes are ignored.

    Raises:
        Damaged: the data is truncated, has another magic number, or fails its checksum.
        UnknownVersion: the envelope is intact, but its version is not `version`.
    """
    if len(data) < ENVELOPE_BYTES:
        raise Damaged(f"it has {len(data)} bytes, fewer than the {ENVELOPE_BYTES} of a header")
    found_magic, found_version, _, length = _HEADER.unpack_from(data)
    if found_magic != magic:
        raise Damaged(f"it does not begin with {magic!r}")
    if length > len(data) - ENVELOPE_BYTES:
        raise Damaged(f"its header announces {length} bytes, but only {len(data) - ENVELOPE_BYTES} follow")
    payload = data[ENVELOPE_BYTES : ENVELOPE_BYTES + length]
    (crc,) = _CRC.unpack_from(data, _HEADER.size)
    if crc32c(payload, crc32c(data[: _HEADER.size])) != crc:
        raise Damaged("its checksum does not match")
    if found_version != version:
        raise UnknownVersion(f"it has format version {found_version}; this release supports version {version}")
    return payload
