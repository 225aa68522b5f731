"""RocksDB's blob files, which hold the large values, so that a compaction rewrites only references to them.

Like a table, a blob file never changes. RocksDB learns that a value is *garbage* when a compaction drops the reference,
and deletes a file once all of it is. `reclaim` empties the files that are only partly garbage.

The code relies on these properties of RocksDB 9.8:

- Every read of a blob verifies its checksum, but opening a database does not look at the blob files.
- Garbage collection moves the live values of the *oldest* files, at every compaction and even if those hold no garbage.
  So it is switched on only for the compactions that `reclaim` runs for that purpose.
- Blobs are read whatever the options say, and the options can change while the database is open.
- Options are parsed by the process's locale, which may expect a decimal comma. So a fraction is written as `5e-1`.
- Only the property `rocksdb.sstables` lists the blob files. It shows keys in hexadecimal, so none can pass for a file.

rocksdict offers no blob cache, and its build computes CRC-32C in software. So each read of a large value from a file
costs about 1 ms more for each MiB than from a table.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from raftkv.errors import StorageError
from raftkv.kv.rows.encoding import STATE_LAYOUT
from raftkv.kv.versions.rules import RULES

if TYPE_CHECKING:
    import rocksdict

MIN_VALUE_BYTES: Final = 16 << 10
FILE_BYTES: Final = 32 << 20

_HEADER_AND_FOOTER_BYTES: Final = 62
_LIST_ATTEMPTS: Final = 10
"""A flush or a compaction may end between listing the files and counting them."""
_LISTED: Final = re.compile(
    r"^blob_file_number: (\d+) .* total_blob_bytes: (\d+) .* garbage_blob_bytes: (\d+)$", re.MULTILINE
)


class BlobFile(NamedTuple):
    """A blob file of a database. Newer files have higher numbers."""

    number: int
    size_bytes: int
    garbage_bytes: int

    @property
    def name(self) -> str:
        """The file's name in the database's directory."""
        return f"{self.number:06}.blob"


def list_blob_files(database: rocksdict.Rdict) -> list[BlobFile]:
    """Return the blob files that `database` needs now, oldest first.

    Raises:
        StorageError: RocksDB lists them in an unknown format.
    """
    for _ in range(_LIST_ATTEMPTS):
        listed = _LISTED.findall(database.property_value("rocksdb.sstables") or "")
        if len(listed) == database.property_int_value("rocksdb.num-blob-files"):
            return [
                BlobFile(int(number), int(size) + _HEADER_AND_FOOTER_BYTES, int(garbage))
                for number, size, garbage in listed
            ]
    raise StorageError("this version of rocksdict lists its blob files in an unknown format: install rocksdict 0.3.29")


def allows_blob_files(position_row: bytes | None) -> bool:
    """Return whether a state with this position row may have blob files. The state machine reports a bad row."""
    if position_row is None or len(position_row) != STATE_LAYOUT.size:
        return False
    *_, version, _digest = STATE_LAYOUT.unpack(position_row)
    return RULES[version].has_blob_files


def enable_blob_files(database: rocksdict.Rdict) -> None:
    """Have all later flushes and compactions put large values into blob files."""
    _set_options(database, enable_blob_files="true")


def collect_oldest(database: rocksdict.Rdict, fraction: float) -> None:
    """Have compactions move the live values out of this fraction of the blob files, until it is set to 0."""
    _set_options(
        database,
        enable_blob_garbage_collection="true" if fraction else "false",
        blob_garbage_collection_age_cutoff=f"{round(fraction * 1e9)}e-9",
    )


def _set_options(database: rocksdict.Rdict, **options: str) -> None:
    try:
        database.set_options(options)
    except Exception as error:
        # The options take effect even if RocksDB fails to record them, as on a full disk, and every open sets them.
        if not str(error).startswith("IO error"):
            raise
