"""The URL of a backup: checking it, and connecting to its fsspec file system.

Every part of a URL is used or refused. No message quotes its user, password or query, or a library's error about its
syntax, which may hold a piece of the password.
"""

import asyncio
import re
from collections.abc import Callable
from functools import partial
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import SplitResult, urlsplit

from raftkv.backup.stores.redaction import redacted
from raftkv.backup.stores.transfers import OnProgress
from raftkv.errors import InvalidSettings

S3_BLOCK_BYTES: Final = 16 << 20
"""The size of each part of an upload, which has at most 10,000. A part is held in memory, and s3fs's default is 50 MiB."""

_S3: Final = ("s3", "s3a")
_BUCKET_STORES: Final = (*_S3, "gs", "gcs")
_SFTP: Final = ("sftp", "ssh")
_FOR_GROUP: Final = "?access=group"
_UNCACHED: Final = {"use_listings_cache": False, "skip_instance_cache": True}
"""Other nodes write to the destination too, so a cached listing would be wrong."""
_ESCAPE: Final = "in a user or password, write / as %2F, ? as %3F and # as %23"

_PASSWORD: Final = re.compile(r"[^/]*://[^/]*:[^/]*@")
_PORT: Final = re.compile(r":[0-9]*\Z")
_CHAIN: Final = re.compile(r"::(?=[\w+.-]+(?:://|::))")
"""Separates the links of a chain such as ``simplecache::s3://bucket``, and not the groups of an IPv6 address."""


def check_url(url: str, *, what: str, load: bool) -> None:
    """Check `url` without contacting anything. `what` names the setting, for error messages.

    Without `load`, s3fs is only looked for, because importing it takes much memory.

    Raises:
        InvalidSettings: a part of `url` would be ignored, or no installed package handles its protocol.
    """
    for link in _CHAIN.split(url.removesuffix(_FOR_GROUP) if is_sftp(url) else url):
        protocol = link.partition("://")[0]
        try:
            if protocol in _BUCKET_STORES:
                _check_bucket_url(protocol, link)
            elif protocol in _SFTP:
                _check_sftp_url(protocol, link)
                if _CHAIN.search(url):
                    raise ValueError(f"a chain would not check the server's host key; give only the {protocol}:// URL")
            has_s3fs = protocol in _S3 and find_spec("s3fs") is not None
            if load or not has_s3fs:
                _check_file_system(protocol, link)
        except ImportError as error:
            advice = _installation_advice(protocol)
            raise InvalidSettings(f"{what} {redacted(url)} needs a package: {error}{advice}") from error
        except ValueError as error:
            raise InvalidSettings(f"{what} {redacted(url)} cannot be used: {error}") from None


def _installation_advice(protocol: str) -> str:
    if protocol in _S3:
        return "; run pip install s3fs"
    if protocol in _SFTP:
        return "; run pip install fsspec paramiko"
    if find_spec("fsspec") is None:
        return "; run pip install fsspec"
    return ""


def _check_bucket_url(protocol: str, link: str) -> None:
    """Raise `ValueError` unless `link` has only a bucket and a path. The bucket may be an ARN, or TENANT:BUCKET."""
    bucket, _, path = link.partition("://")[2].partition("/")
    if not bucket:
        raise ValueError("it names no bucket")
    # A secret key may hold a slash, as in KEY:SEC/RET@BUCKET.
    has_credentials = "@" in bucket or (_has_tenant(bucket) and "@" in path)
    has_port = _has_tenant(bucket) and _PORT.search(bucket)
    if has_credentials or has_port or "?" in link:
        source = "the environment"
        if protocol in _S3:
            source += ", as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL"
        form = f"{protocol}://BUCKET/PATH"
        raise ValueError(f"write {form}, without credentials, a port or a query; those come from {source}")


def _has_tenant(bucket: str) -> bool:
    return ":" in bucket and not bucket.startswith("arn:")


def _check_sftp_url(protocol: str, link: str) -> None:
    """Raise `ValueError` if `link` has no host, has a part that means nothing in SFTP, or is ambiguous."""
    parts = _split(link)
    if not parts.hostname or "?" in link or "#" in link:
        form = f"{protocol}://USER:PASSWORD@HOST:PORT/PATH"
        raise ValueError(f"write {form}, without a query or fragment other than {_FOR_GROUP}; {_ESCAPE}")
    # In a:22/b@c, either a is the host, or c is the host and 22/b is a password.
    if parts.username is None and _PORT.search(parts.netloc) and "@" in parts.path:
        raise ValueError(f"its @ is ambiguous; if it is in the path, name the user or write it as %40; {_ESCAPE}")


def _check_file_system(protocol: str, link: str) -> None:
    """Import the file system of `protocol`, and raise `ValueError` if it would ignore a password or query."""
    import fsspec

    system = fsspec.get_filesystem_class(protocol)
    try:
        options = system._get_kwargs_from_urls(link)
    except ValueError:
        raise ValueError(f"its host or port is invalid; {_ESCAPE}") from None
    if "url_query" in options:
        raise ValueError(f"{protocol} takes no query")
    takes_password = "password" in options or protocol in ("http", "https")
    if _PASSWORD.match(link) and not takes_password:
        raise ValueError(f"{protocol} takes no password in the URL")


def _split(link: str) -> SplitResult:
    try:
        parts = urlsplit(link)
        _ = parts.port  # raises if it is not a port
    except ValueError:
        raise ValueError(f"its host or port is invalid; {_ESCAPE}") from None
    return parts


def is_s3(url: str) -> bool:
    """Return whether `url` names an S3 store directly, and not through a chain."""
    return url.partition("://")[0] in _S3


def is_sftp(url: str) -> bool:
    """Return whether `url` names an SFTP server directly, and not through a chain."""
    return url.partition("://")[0] in _SFTP


def is_s3_or_sftp(where: str) -> bool:
    """Return whether `where` is a URL that another process can open too, given the same environment."""
    return "://" in where and (is_s3(where) or is_sftp(where))


def protocols_of(url: str) -> list[str]:
    """Return the protocol of each link of `url`. The last is that of the store."""
    return [link.partition("://")[0] for link in _CHAIN.split(url)]


def open_file_system(url: str, on_progress: OnProgress) -> tuple[Any, str]:
    """Return a new file system for the checked `url`, and the path in it. Each file system raises its own errors."""
    import fsspec

    if is_sftp(url):
        from raftkv.backup.stores.sftp import open_sftp

        return open_sftp(_split(url), on_progress, for_group=url.endswith(_FOR_GROUP))
    if is_s3(url):
        return _open_s3(url)
    system, path = fsspec.core.url_to_fs(url, **_UNCACHED)
    return system, path


def _open_s3(url: str) -> tuple[Any, str]:
    import fsspec
    from botocore.handlers import validate_bucket_name

    options: dict[str, object] = dict(_UNCACHED)
    configured = [fsspec.config.conf.get(protocol, {}) for protocol in _S3]
    if not any("default_block_size" in settings for settings in configured):
        options["default_block_size"] = S3_BLOCK_BYTES
    system, path = fsspec.core.url_to_fs(url, **options)
    system.has_answered = False
    system.close_session = partial(_close_on_own_loop, system.close_session)
    if _has_tenant(path.partition("/")[0]):  # Ceph has such names, but botocore allows only Amazon's
        system.s3.meta.events.unregister("before-parameter-build.s3", validate_bucket_name)
    return system, path


def _close_on_own_loop(close: Callable[..., None], loop: asyncio.AbstractEventLoop, client: object) -> None:
    """s3fs's finalizer would close the client on whichever event loop the garbage collector interrupts, such as the node's."""
    try:
        asyncio.get_running_loop()
        loop.call_soon_threadsafe(close, loop, client)
    except RuntimeError:
        close(loop, client)
