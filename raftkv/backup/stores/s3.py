"""A `Location` in an S3 bucket. Importing this module needs the extra `s3`.

It makes S3's requests itself. The file operations of s3fs take any 404 for a missing file or an empty directory, and any
error for a missing bucket. They also probe the bucket and the parent directory, which costs requests and rights.
"""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from functools import cached_property
from typing import Any, BinaryIO, Final, cast

from raftkv.backup.stores.remote import Entry, RemoteDirectory
from raftkv.backup.stores.s3_files import S3Reader, S3Writer
from raftkv.backup.stores.s3_requests import Bucket
from raftkv.backup.stores.store_errors import MissingBucket, s3_error_code, s3_failure
from raftkv.backup.stores.transfers import MAX_FILE_BYTES, read_whole

_LISTING_FIELDS: Final = frozenset({"Name", "KeyCount", "IsTruncated", "Contents", "CommonPrefixes"})
"""A listing has some of these. botocore parses any other page with the status 200 as an empty listing."""


class S3Directory(RemoteDirectory):
    """A prefix of keys. Each method takes one request, unless a listing has several pages or an upload several parts."""

    @cached_property
    def _requests(self) -> Bucket:
        return Bucket(self._system, self._system.split_path(self._path)[0], self._on_progress, self._retries)

    @cached_property
    def _prefix(self) -> str:
        key = self._system.split_path(self._path)[1]
        return f"{key}/" if key else ""

    def exists(self) -> bool:
        try:
            self._list_page(self._prefix.lstrip("/"), MaxKeys=1)
        except MissingBucket:
            return False
        return True

    def _list_page(self, prefix: str, **parameters: Any) -> dict[str, Any]:
        try:
            page = self._requests.call("list_objects_v2", Prefix=prefix, Delimiter="/", **parameters)
        except FileNotFoundError as error:  # S3 lists an unused prefix without an error
            raise s3_failure(error) from error
        if _LISTING_FIELDS.isdisjoint(page):
            raise OSError("the reply is not an S3 listing; check AWS_ENDPOINT_URL and any proxy")
        return page

    def _pages(self, prefix: str) -> Iterator[dict[str, Any]]:
        page, tokens = self._list_page(prefix), set()
        while page.get("IsTruncated"):
            yield page
            token = page.get("NextContinuationToken")
            if not token or token in tokens:
                raise OSError("the listing is incomplete, and the store does not continue it")
            tokens.add(token)
            page = self._list_page(prefix, ContinuationToken=token)
        yield page

    def _keys(self, prefix: str) -> dict[str, Entry]:
        keys = {}
        for page in self._pages(prefix):
            for file in page.get("Contents", ()):
                keys[file["Key"]] = Entry(is_directory=False, size=file["Size"])
            for directory in page.get("CommonPrefixes", ()):
                keys[directory["Prefix"]] = Entry(is_directory=True)
        keys.pop(prefix, None)  # the directory's own marker
        return keys

    def _entries(self) -> dict[str, Entry]:
        keys = self._keys(self._prefix.lstrip("/"))
        if not keys and self._prefix.startswith("/"):  # in BUCKET//PATH, only some stores drop the second slash
            keys = {key: entry for key, entry in self._keys(self._prefix).items() if key.startswith(self._prefix)}
        entries = {key.removesuffix("/").rpartition("/")[2]: entry for key, entry in keys.items()}
        entries.pop("", None)
        return entries

    @contextmanager
    def _confirming_404(self, name: str) -> Iterator[None]:
        """A 404 without S3's code may have come from a proxy. The file is then missing only if a listing agrees."""
        try:
            yield
        except OSError as error:
            if s3_error_code(error) in ("404", "NotFound") and name not in self.names():
                raise FileNotFoundError(str(error)) from error
            raise

    def _reader(self, name: str) -> S3Reader:
        with self._confirming_404(name):
            return S3Reader(self._requests, self._prefix + name)

    def get(self, name: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
        with self._reader(name) as file:
            return read_whole(cast(BinaryIO, file), lambda: file.size, max_bytes)

    def read(self, name: str) -> AbstractContextManager[BinaryIO]:
        return cast(BinaryIO, self._reader(name))

    def put(self, name: str, data: bytes) -> None:
        with self.create(name) as file:
            file.write(data)

    def create(self, name: str) -> AbstractContextManager[BinaryIO]:
        acl = self._system.s3_additional_kwargs.get("acl")  # s3fs's files accept this spelling too
        options = {"ACL": acl} if acl else {}
        part_bytes = int(self._system.default_block_size)  # the user's configuration may hold a float, such as 64e6
        return cast(BinaryIO, S3Writer(self._requests, self._prefix + name, part_bytes, options))

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError), self._confirming_404(name):
            self._requests.call("delete_object", Key=self._prefix + name)

    def delete_if_empty(self) -> None:
        """A prefix disappears with its last object."""
