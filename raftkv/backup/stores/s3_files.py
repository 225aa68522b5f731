"""Reads and writes S3 objects sequentially. A download takes one request, and so does an upload of up to one part.

A broken download continues where it stopped. A larger upload has at most 10,000 equal parts, of 16 MiB by default.
"""

from io import BytesIO
from typing import Any, Final, Self

from raftkv.backup.stores.s3_requests import Bucket, is_connection_error
from raftkv.backup.stores.transfers import CHUNK_BYTES

_READ_ATTEMPTS: Final = 5
"""How often in a row a download may break without delivering a byte."""


class S3Writer:
    """Creates an object, as a context manager. After an error, it publishes nothing and aborts its upload.

    All parts but the last have `part_bytes`, as Cloudflare R2 demands. `options` are those of a new object.
    """

    def __init__(self, bucket: Bucket, key: str, part_bytes: int, options: dict[str, Any]) -> None:
        self._bucket = bucket
        self._key = key
        self._part_bytes = part_bytes
        self._options = options
        self._buffer = BytesIO()
        self._size = 0
        self._upload_id: str | None = None
        self._parts: list[dict[str, object]] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if error is not None:
            self._abort(error)
            return
        try:
            self._complete()
        except BaseException as failure:
            self._abort(failure)
            raise

    def write(self, data: bytes) -> int:
        """Append `data`, and return its length."""
        rest = memoryview(data)
        while rest:
            if self._buffer.tell() == self._part_bytes:
                self._upload_part()
            written = self._buffer.write(rest[: self._part_bytes - self._buffer.tell()])
            rest = rest[written:]
        self._size += len(data)
        return len(data)

    def _call(self, method: str, body: bytes | None = None, **parameters: object) -> dict[str, Any]:
        return self._bucket.call(method, body, Key=self._key, **parameters)

    def _upload_part(self) -> None:
        if self._upload_id is None:
            self._upload_id = self._call("create_multipart_upload", **self._options)["UploadId"]
        number = len(self._parts) + 1
        reply = self._call("upload_part", self._buffer.getvalue(), UploadId=self._upload_id, PartNumber=number)
        part = {"PartNumber": number, "ETag": reply["ETag"]}
        if "ChecksumSHA256" in reply:
            part["ChecksumSHA256"] = reply["ChecksumSHA256"]
        self._parts.append(part)
        self._buffer = BytesIO()

    def _complete(self) -> None:
        if self._upload_id is None:
            reply = self._call("put_object", self._buffer.getvalue(), **self._options)
        else:
            self._upload_part()
            parts = {"Parts": self._parts}
            reply = self._call("complete_multipart_upload", UploadId=self._upload_id, MultipartUpload=parts)
        # Without an ETag, the status 200 may have come from a proxy.
        if "ETag" not in reply and self._call("head_object").get("ContentLength") != self._size:
            raise OSError("the store did not confirm the upload")

    def _abort(self, cause: BaseException) -> None:
        """The parts would be billed, and appear in no listing."""
        if self._upload_id is not None:
            try:
                self._call("abort_multipart_upload", UploadId=self._upload_id)
            except Exception as error:  # botocore raises its own types, and `cause` is the one to report
                cause.add_note(f"aborting the upload also failed, with {type(error).__name__}")


class S3Reader:
    """Reads an object, as a context manager. If the connection breaks, it asks for the rest of the same object."""

    def __init__(self, bucket: Bucket, key: str) -> None:
        reply = bucket.call("get_object", Key=key)
        self._bucket = bucket
        self._key = key
        self._body = reply["Body"]
        self._etag = reply.get("ETag")
        self._received = 0
        self._buffer = bytearray()
        self.size: int | None = reply.get("ContentLength")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._close_body()

    def _close_body(self) -> None:
        self._bucket.loop.call_soon_threadsafe(self._body.close)

    def read(self, size: int) -> bytes:
        """Return the next `size` bytes, or fewer at the end of the object."""
        while len(self._buffer) < size and self._received != self.size and (chunk := self._receive()):
            self._buffer += chunk
            self._received += len(chunk)
        data = bytes(memoryview(self._buffer)[:size])
        del self._buffer[:size]
        return data

    def _receive(self) -> bytes:
        """botocore raises an error if a body ends early."""
        for _ in range(_READ_ATTEMPTS - 1):
            try:
                return bytes(self._bucket.run(self._body.read(CHUNK_BYTES)))
            except Exception as error:
                if self.size is None or not is_connection_error(error):
                    raise
            self._resume(self.size)
        return bytes(self._bucket.run(self._body.read(CHUNK_BYTES)))

    def _resume(self, size: int) -> None:
        self._close_body()
        reply = self._bucket.call("get_object", Key=self._key, Range=f"bytes={self._received}-{size - 1}")
        self._body = reply["Body"]
        if (reply.get("ETag"), reply.get("ContentLength")) != (self._etag, size - self._received):
            raise OSError("the download was interrupted, and the store did not send the rest of the same file")
