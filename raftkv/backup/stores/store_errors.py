"""Interprets the errors of the stores' libraries, without importing them."""

import os
from typing import Final

from raftkv.backup.stores.redaction import redacted

_CHECKSUM_SETTING: Final = "AWS_REQUEST_CHECKSUM_CALCULATION"
_CHECKSUM_CODES: Final = (
    "SignatureDoesNotMatch",
    "InvalidArgument",
    "NotImplemented",
    "MissingContentLength",
    "XAmzContentSHA256Mismatch",
)
"""How stores refuse an upload with botocore's default checksum. Each code has other causes too."""


class MissingBucket(OSError):
    """The store says that the bucket does not exist. A writer may go on, because some stores create it at the first write."""


def s3_error_code(error: BaseException) -> str:
    """Return the code of the reply that s3fs has translated into `error`, if any. Without XML, it is the HTTP status."""
    match getattr(error.__cause__, "response", None):
        case {"Error": {"Code": str(code)}}:
            return code
    return ""


def s3_status(error: BaseException) -> int | None:
    """Return the HTTP status of the reply that s3fs has translated into `error`, if any."""
    match getattr(error.__cause__, "response", None):
        case {"ResponseMetadata": {"HTTPStatusCode": int(status)}}:
            return status
    return None


def s3_failure(error: FileNotFoundError) -> OSError:
    """Return what to raise for a 404 that does not mean a missing file."""
    kind = MissingBucket if s3_error_code(error) == "NoSuchBucket" else OSError
    return kind(describe(error))


def is_archived(error: BaseException) -> bool:
    """Return whether `error`, or one of its causes, says that the file is in an archive tier of S3 or Azure."""
    if s3_error_code(error) == "InvalidObjectState" or getattr(error, "error_code", None) == "BlobArchived":
        return True
    return error.__cause__ is not None and is_archived(error.__cause__)


def describe(error: Exception) -> str:
    """Return the reason for a message: with the store's code, which s3fs drops, and without secrets."""
    reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
    reason, code = redacted(reason) or type(error).__name__, s3_error_code(error)
    if code not in reason:
        reason += f" ({code})"
    is_upload = getattr(error.__cause__, "operation_name", None) in ("PutObject", "UploadPart")
    if is_upload and code in _CHECKSUM_CODES and os.environ.get(_CHECKSUM_SETTING, "").lower() != "when_required":
        reason += f"; if the store rejects checksums, as Google's does, set {_CHECKSUM_SETTING}=when_required"
    return reason
