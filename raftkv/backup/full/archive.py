"""Writes a backup, and reads one with all checks. Both hold one page in memory at a time.

Invariants:

- The manifest is written only after the data file is complete and durable, and is deleted first.
- A backup is never written over anything, and only its own two files are ever deleted.
- Verifying and restoring read through the same function, so what verifies can be restored.
"""

import hashlib
import hmac
import re
import secrets
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from typing import Final

from raftkv.backup.full.encryption import SALT_BYTES, Cipher
from raftkv.backup.full.manifest import (
    MANIFEST_FILE,
    MAX_MANIFEST_BYTES,
    Manifest,
    ManifestFile,
    Source,
    decode_file,
    encode_body,
    encode_file,
)
from raftkv.backup.full.pages import DATA_FILE, decode_page, frame, unframe
from raftkv.backup.stores.location import Location, MissingBucket, reported
from raftkv.errors import BackupError, StorageError
from raftkv.kv.rows.encoding import STATE_ROW
from raftkv.kv.rows.store import Store
from raftkv.kv.state_machine import decode_position
from raftkv.kv.versions import MACHINE_VERSION

SCHEDULED_NAME: Final = re.compile(r".+-(?P<time>[0-9]{8}T[0-9]{6}\.[0-9]{3})Z-(?P<cluster_id>[0-9a-f]{8})")
"""Matches what `retention.name_of` returns."""

Progress = Callable[[int, int], None]
"""Called after each page with the rows so far and the expected total, which may be an estimate."""


def no_progress(rows: int, total: int) -> None:
    """The default `Progress`."""


def check_unused(location: Location) -> None:
    """Raise `BackupError` unless `location` is an empty directory or does not exist."""
    names = []
    with reported(location, "write to"), suppress(MissingBucket):
        names = [name for name in location.names() if name != "lost+found"]
    if names:
        held = "a backup" if MANIFEST_FILE in names else "an incomplete backup" if DATA_FILE in names else "other files"
        raise BackupError(f"{location} already holds {held}; each backup needs a new or empty directory")


def write_backup(
    location: Location,
    source: Source,
    pages: Iterable[bytes],
    passphrase: bytes | None = None,
    *,
    scheduled: bool = False,
    progress: Progress = no_progress,
) -> Manifest:
    """Write `pages` as a backup. After any error, including one from `pages`, the partial backup is deleted.

    Raises:
        BackupError: `location` is in use, or cannot be written.
    """
    check_unused(location)
    cipher = None if passphrase is None else Cipher(passphrase, secrets.token_bytes(SALT_BYTES))
    checksum = hashlib.sha256()
    rows = size = 0
    created = False
    try:
        with reported(location, "write to"):
            with location.create(DATA_FILE) as file:
                created = True
                for number, page in enumerate(pages):
                    rows += len(decode_page(page))
                    data = frame(number, page, cipher)
                    file.write(data)
                    checksum.update(data)
                    size += len(data)
                    progress(rows, max(rows, source.estimated_rows))
            manifest = Manifest(
                source=source,
                scheduled=scheduled,
                rows=rows,
                data_bytes=size,
                data_sha256=checksum.hexdigest(),
                salt=None if cipher is None else cipher.salt.hex(),
            )
            body = encode_body(manifest)
            with location.create(MANIFEST_FILE) as file:
                file.write(encode_file(body, "" if cipher is None else cipher.sign(body)))
    except BaseException:
        if created:  # otherwise the files belong to another writer
            with suppress(BackupError):
                delete_backup(location)
        raise
    progress(rows, rows)
    return manifest


def delete_backup(location: Location) -> None:
    """Delete the two files of a backup, and its directory if it is then empty. Raises `BackupError`."""
    with reported(location, "delete"):
        location.delete(MANIFEST_FILE)
        location.delete(DATA_FILE)
        location.delete_if_empty()


def read_manifest(location: Location) -> ManifestFile:
    """Read the manifest and check its checksum, but not its signature.

    Raises:
        BackupError: it is missing, unreadable or damaged.
    """
    with reported(location, "read"):
        try:
            with location.read(MANIFEST_FILE) as file:
                data = file.read(MAX_MANIFEST_BYTES + 1)
        except FileNotFoundError:
            raise BackupError(_describe_missing(location)) from None
        except NotADirectoryError:
            raise BackupError(f"{location} is a file; give the directory that holds {MANIFEST_FILE}") from None
    return decode_file(data)


def find_manifest(location: Location) -> Manifest | None:
    """Return the manifest, or None if there is none, as in an incomplete backup.

    Raises:
        BackupError: it is unreadable or damaged. The message names `location`.
    """
    with reported(location, "read"):
        try:
            with location.read(MANIFEST_FILE) as file:
                return decode_file(file.read(MAX_MANIFEST_BYTES + 1)).manifest
        except FileNotFoundError:
            return None
        except BackupError as error:
            raise BackupError(f"cannot read {location}: {error}") from error


def list_source(location: Location) -> list[str]:
    """Return the entries of `location`, which show what kind of backup it holds. Raises `BackupError`."""
    try:
        with reported(location, "list"):
            return location.names()
    except BackupError:
        if find_manifest(location) is None:  # a single backup can be read without the right to list
            raise
        return [MANIFEST_FILE]


def _describe_missing(location: Location) -> str:
    if DATA_FILE in location.names():
        return f"the backup in {location} is incomplete: it has no {MANIFEST_FILE}, so it was interrupted or still runs"
    holds = f"{location} is not a backup, but holds backups"
    scheduled, problems = _newest_scheduled(location)
    if scheduled:
        newest, *others = scheduled
        which = "the newest scheduled one that can be read" if problems else "the newest scheduled one"
        text = "; ".join([holds, *_abridged(problems), f"choose one, such as {which}, {newest}"])
        return f"{text} (of other groups or clusters: {', '.join(others)})" if others else text
    for name in sorted(location.directories(), reverse=True)[:10]:
        if name in problems:
            continue
        try:
            if find_manifest(backup := location.child(name)):
                return "; ".join([holds, *_abridged(problems), f"choose one, such as {backup.as_argument()}"])
        except BackupError as error:
            problems[name] = str(error)
    if problems:
        return "; ".join([f"{location} is not a backup, but may hold backups", *_abridged(problems)])
    return f"there is no backup in {location}: it has no {MANIFEST_FILE}"


def _abridged(problems: dict[str, str]) -> list[str]:
    shown = list(problems.values())[:3]
    more = len(problems) - len(shown)
    return [*shown, f"{more} more cannot be read"] if more else shown


def _newest_scheduled(location: Location) -> tuple[list[str], dict[str, str]]:
    """Return the newest readable scheduled backup of each cluster or group in `location`, newest first, and the error
    for each name that had to be skipped."""
    names = filter(None, map(SCHEDULED_NAME.fullmatch, location.directories()))
    newest: dict[str, str] = {}
    problems = {}
    seen_epochs = set()
    for name in sorted(names, key=lambda name: name["time"], reverse=True):
        if name["cluster_id"] in seen_epochs:
            continue
        try:
            if manifest := find_manifest(backup := location.child(name[0])):
                seen_epochs.add(name["cluster_id"])
                newest.setdefault(manifest.source.first_cluster_id, backup.as_argument())
        except BackupError as error:
            problems[name[0]] = str(error)
    return list(newest.values()), problems


class Backup:
    """A backup whose manifest has been checked.

    Raises:
        BackupError: the manifest is missing or damaged, `passphrase` is wrong, or a newer release is needed.
    """

    def __init__(self, location: Location, passphrase: bytes | None = None) -> None:
        self._location = location
        found = read_manifest(location)
        self.manifest = manifest = found.manifest
        self.source = manifest.source
        self._cipher: Cipher | None = None
        if manifest.salt is not None:
            if passphrase is None:
                raise BackupError(f"the backup in {location} is encrypted; give its key with --key-file")
            self._cipher = Cipher(passphrase, bytes.fromhex(manifest.salt))
            if not hmac.compare_digest(self._cipher.sign(found.body), found.hmac):
                raise BackupError(f"the key is wrong for the backup in {location}, or its manifest was changed")
        elif passphrase is not None:  # anybody who can write to the location could have replaced an encrypted one
            raise BackupError(f"a key was given, but the backup in {location} is not encrypted; omit it to accept that")
        if manifest.source.machine_version > MACHINE_VERSION:
            raise BackupError(
                f"upgrade raftkv: the backup has machine version {manifest.source.machine_version}, this release "
                f"knows up to {MACHINE_VERSION}"
            )

    def rows(self, progress: Progress = no_progress) -> Iterator[dict[bytes, bytes]]:
        """Yield the rows, a page at a time. They may be trusted only after the iteration has ended without an error.

        Raises:
            BackupError: the data is unreadable or damaged, or does not belong to the manifest.
        """
        manifest, checksum = self.manifest, hashlib.sha256()
        count, last, position_row = 0, b"", None
        with reported(self._location, f"read {DATA_FILE} in"), self._location.read(DATA_FILE) as file:

            def read(size: int) -> bytes:
                data = file.read(size)
                checksum.update(data)
                return data

            for page in unframe(read, manifest.data_bytes, self._cipher):
                rows = decode_page(page)
                if next(iter(rows)) <= last:
                    raise BackupError(f"{DATA_FILE} is damaged: its pages are out of order")
                count, last = count + len(rows), next(reversed(rows))
                position_row = rows.get(STATE_ROW, position_row)
                yield rows
                progress(count, manifest.rows)
        if checksum.hexdigest() != manifest.data_sha256 or count != manifest.rows:
            raise BackupError(f"{DATA_FILE} is damaged or belongs to another backup: its checksum is wrong")
        _check_position(position_row, manifest.source)

    def load(self, store: Store, progress: Progress = no_progress) -> None:
        """Write all rows to `store`. Raises like `rows`."""
        for rows in self.rows(progress):
            store.write(dict(rows))

    def verify(self, progress: Progress = no_progress) -> None:
        """Read all rows. Raises like `rows`."""
        for _ in self.rows(progress):
            pass


def _check_position(row: bytes | None, source: Source) -> None:
    """Raise `BackupError` unless the position row of the state agrees with the manifest."""
    stated = (source.index, source.term, source.machine_version, source.digest)
    with suppress(StorageError):
        found = None if row is None else decode_position(row)
        if found is not None and (found.index, found.term, found.version, found.digest.hex()) == stated:
            return
    raise BackupError(f"the data does not have the index {source.index} and the digest that the manifest states")
