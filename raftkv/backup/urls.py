"""The URL of a backup: checking it, hiding its secrets, and connecting to its fsspec file system.

Every part of a URL is used or refused. No message quotes its user, password or query, or a library's error about its
syntax, which may hold a piece of the password.
"""

from __future__ import annotations

import re
import weakref
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import SplitResult, unquote, urlsplit

from raftkv.errors import InvalidSettings

S3_BLOCK_BYTES: Final = 16 << 20
"""s3fs holds several copies of a block, which by default has 50 MiB. An upload has at most 10,000 blocks."""
SFTP_TIMEOUT_S: Final = 60.0

_S3: Final = ("s3", "s3a")
_BUCKET_STORES: Final = (*_S3, "gs", "gcs")
_SFTP: Final = ("sftp", "ssh")
_EXTRAS: Final = dict.fromkeys(_S3, "s3") | dict.fromkeys(_SFTP, "sftp")
_ESCAPE: Final = "in a user or password, write / as %2F, ? as %3F and # as %23"

_LOGIN: Final = re.compile(r"(\A[\w+.:-]+://)(.*@)|(://)(\S*@)", re.DOTALL)
"""Up to the last @, because a password may hold any character. In a longer text, a URL ends at a space."""
_AT_IN_PATH: Final = re.compile(r"[^:@/]*/[^:]*@")
_QUERY: Final = re.compile(r"\?[^\s'\"]*")
_CHAIN: Final = re.compile(r"::(?=[\w+.-]+(?:://|::))")
"""Separates the links of a chain such as ``simplecache::s3://bucket``, and not the groups of an IPv6 address."""


def redacted(text: str) -> str:
    """Return `text` without the user, password and query of any URL in it."""
    return _QUERY.sub("", _LOGIN.sub(_without_login, text)) if "://" in text else text


def _without_login(found: re.Match[str]) -> str:
    return found[0] if _AT_IN_PATH.fullmatch(found[2] or found[4]) else found[1] or found[3]


def check_url(url: str, *, what: str, load: bool) -> None:
    """Check `url` without contacting anything. `what` names the setting, for error messages.

    Without `load`, s3fs is only looked for, because importing it takes much memory.

    Raises:
        InvalidSettings: a part of `url` would be ignored, or no installed package handles its protocol.
    """
    for link in _CHAIN.split(url):
        protocol = link.partition("://")[0]
        try:
            _check_parts(protocol, link)
            if load or protocol not in _S3 or find_spec("s3fs") is None:
                _check_file_system(protocol, link)
        except ImportError as error:
            extra = _EXTRAS.get(protocol, "fs" if find_spec("fsspec") is None else "")
            advice = f"; install raftkv[{extra}]" if extra else ""
            raise InvalidSettings(f"{what} {redacted(url)} needs a package: {error}{advice}") from error
        except ValueError as error:
            raise InvalidSettings(f"{what} {redacted(url)} cannot be used: {error}") from None


def _check_parts(protocol: str, link: str) -> None:
    """Raise `ValueError` if the URL of a bucket or an SFTP server has a part that means nothing there."""
    if protocol in _BUCKET_STORES:
        bucket = link.partition("://")[2].partition("/")[0]
        if "?" in link or "@" in bucket or (":" in bucket and not bucket.startswith("arn:")):
            raise ValueError(
                f"write {protocol}://BUCKET/PATH, without credentials, a port or a query; those come from the environment"
                + ", as AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL" * (protocol in _S3)
            )
        if not bucket:
            raise ValueError("it names no bucket")
    elif protocol in _SFTP:
        parts = _split(link)
        if not parts.hostname or "?" in link or "#" in link or "@" in parts.path:
            form = f"{protocol}://USER:PASSWORD@HOST:PORT/PATH"
            raise ValueError(f"write {form}, without a query or fragment; {_ESCAPE}; in a path, write @ as %40")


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
    if re.match(r"[^/]*://[^/]*:[^/]*@", link) and "password" not in options and protocol not in ("http", "https"):
        raise ValueError(f"{protocol} takes no password in the URL")


def _split(link: str) -> SplitResult:
    try:
        parts = urlsplit(link)
        _ = parts.port
    except ValueError:
        raise ValueError(f"its host or port is invalid; {_ESCAPE}") from None
    return parts


def open_file_system(url: str) -> tuple[Any, str]:
    """Return a new file system for the checked `url`, and the path in it. Each file system raises its own errors."""
    import fsspec

    protocol = url.partition("://")[0]
    if protocol in _SFTP:
        return _open_sftp(_split(url))
    # Other nodes write there too, so a cached listing would be wrong.
    options: dict[str, object] = {"use_listings_cache": False, "skip_instance_cache": True}
    if protocol in _S3 and not any("default_block_size" in fsspec.config.conf.get(name, {}) for name in _S3):
        options["default_block_size"] = S3_BLOCK_BYTES
    system, path = fsspec.core.url_to_fs(url, **options)
    return system, path


def _open_sftp(parts: SplitResult) -> tuple[Any, str]:
    """fsspec neither decodes such a URL nor closes the connection, and it passes every option on to paramiko."""
    import fsspec

    login = {"username": parts.username, "password": parts.password}
    options: dict[str, object] = {name: unquote(value) for name, value in login.items() if value}
    if parts.port is not None:
        options["port"] = parts.port
    system = fsspec.filesystem("sftp", host=parts.hostname, timeout=SFTP_TIMEOUT_S, skip_instance_cache=True, **options)
    weakref.finalize(system, system.client.close)
    system.ftp.get_channel().settimeout(SFTP_TIMEOUT_S)
    return system, unquote(parts.path)
