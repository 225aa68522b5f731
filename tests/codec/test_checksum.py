"""The checksum is CRC-32C, as in the files and frames of earlier releases."""

from random import Random

import google_crc32c
import pytest

from raftkv.codec.checksum import crc32c


@pytest.mark.parametrize(
    ("data", "expected"),
    [(b"", 0), (bytes(32), 0x8A9136AA), (b"\xff" * 32, 0x62A8AB43), (bytes(range(32)), 0x46DD794E)],
    ids=["empty", "zeros", "ones", "ascending"],
)
def test_known_checksums(data, expected):
    """The examples of RFC 3720, appendix B.4, have their published checksums."""
    assert crc32c(data) == expected


def test_checksums_equal_those_of_the_first_release():
    """Whole and continued checksums equal those of google-crc32c, which the first release used, at every size."""
    rng = Random(1)
    for size in [*range(300), 4095, 16384, 65537, 1 << 20]:
        data, split = rng.randbytes(size), rng.randint(0, size)
        assert crc32c(data) == crc32c(data[split:], crc32c(data[:split])) == google_crc32c.value(data)
