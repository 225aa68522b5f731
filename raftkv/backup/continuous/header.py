"""The header of a log: whose it is, and its *line of descent*, the logs from which its cluster was restored.

A restore leaves the header in the data directory, and the node copies it to its destination.
"""

import re
from collections.abc import Collection
from contextlib import suppress
from typing import Annotated, Final

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from raftkv.backup.full.manifest import Claim, Source
from raftkv.codec.envelope import Damaged, UnknownVersion, unwrap, wrap
from raftkv.errors import BackupError
from raftkv.storage.disk import Disk, read_file
from raftkv.storage.restore_marks import DESCENT_PATH

HEADER_FILE: Final = "header"
MAGIC: Final = b"raftkvLH"
FORMAT_VERSION: Final = 1
MAX_HEADER_BYTES: Final = 16 << 20
LOG_NAME: Final = re.compile(r"\A[A-Za-z0-9][A-Za-z0-9._+-]*-log-(?P<cluster_id>[0-9a-f]{8})-[0-9a-f]{8}\Z")


class Ancestor(Struct, frozen=True):
    """A log from which a cluster descends, and how far it reached at the restore.

    Attributes:
        newest: the `order` of its newest segment.
        index: the highest entry of that segment and of its full backups.
        restored_us: the first index of its heir, which is usually the Unix time of the restore in microseconds. It is 0
            for a log that was set aside, from which nothing was restored.
        restored_ms: the wall clock at the restore. Release 0.8.0 records only `restored_us`.
        intact_index: where the restore ended, if the newest segment was torn. Its upload may still have been running.
        fence: the highest claim of any log at the restore. The holders of lower ones had been fenced.
        claim: the log's own, for when its files are archived. Releases before 0.10.0 do not record it.
        held_until_ms: the Unix time before which retention leaves it whole, if an operator has superseded it.
    """

    log: Annotated[str, Meta(pattern=LOG_NAME.pattern)]
    newest: tuple[int, int]
    index: int
    restored_us: int = 0
    restored_ms: int = 0
    intact_index: int | None = None
    fence: Claim | None = None
    claim: Claim | None = None
    held_until_ms: int | UnsetType = UNSET

    @property
    def restored_at_ms(self) -> int:
        """The Unix time of the restore; 0 for a log that was set aside."""
        return self.restored_ms or self.restored_us // 1000


class Header(Struct, frozen=True):
    """`source` describes the cluster when the header was written. `ancestors` begins with the latest.

    If a rollback has made the log, `rolled_back_to_ms` is the Unix time of the state that it chose.
    Only in a data directory, `read_from` has the forms of the location that a manual restore has read.
    """

    source: Source
    ancestors: tuple[Ancestor, ...] = ()
    rolled_back_to_ms: Annotated[int, Meta(ge=0, lt=1 << 47)] | None = None
    read_from: tuple[str, ...] | UnsetType = UNSET


def log_name(source: Source) -> str:
    """Return the directory of the log of `source`. A restored, recovered or newly created cluster has another."""
    return f"{source.cluster_name}-log-{source.cluster_id[:8]}-{source.unique_id[:8]:0<8}"


def encode_header(header: Header) -> bytes:
    """Return the file."""
    return wrap(MAGIC, FORMAT_VERSION, msgspec.json.encode(header))


def decode_header(data: bytes) -> Header | None:
    """Return the header, or None if it is damaged. Raises `BackupError` if a newer release wrote it."""
    try:
        return msgspec.json.decode(unwrap(MAGIC, FORMAT_VERSION, data), type=Header)
    except UnknownVersion as error:
        raise BackupError(f"upgrade raftkv to read the header of the continuous backup: {error}") from error
    except Damaged, ValueError, RecursionError:
        return None


def stored_ancestors(disk: Disk, cluster_id: bytes, forms: Collection[str] = ()) -> tuple[Ancestor, ...]:
    """Return the line of descent that a restore has left in a data directory. It lapses with the cluster id.

    It says nothing of the location with these `forms` if the restore has read another, such as a replica that lags.
    """
    if disk.exists(DESCENT_PATH):
        with suppress(BackupError):
            header = decode_header(read_file(disk, DESCENT_PATH, MAX_HEADER_BYTES))
            if header is not None and header.source.cluster_id == cluster_id.hex():
                is_elsewhere = forms and header.read_from and set(forms).isdisjoint(header.read_from)
                return () if is_elsewhere else header.ancestors
    return ()
