"""Turns the location that a cluster has stored into the one that a node opens. A stored location grants no access.

- A node reaches S3 and SFTP servers with credentials of its own. Its SFTP login goes only to the server that it is for.
- A path, or any other URL, must be the node's own `backup_to` or lie below it.
"""

from pathlib import PurePath
from urllib.parse import unquote, urlsplit

from raftkv.backup.stores.hashes import absolute_path, lies_in
from raftkv.backup.stores.location import check_location
from raftkv.backup.stores.redaction import redacted, redacted_after_login
from raftkv.backup.stores.urls import is_s3, is_sftp, protocols_of
from raftkv.errors import InvalidSettings


def stored_form(where: str) -> str:
    """Return the checked location `where` as a cluster stores it: absolute, and without its login."""
    if (path := _path_of(where)) is not None:
        return absolute_path(path)
    return redacted_after_login(where).rstrip("/")


def resolve(stored: str, own: str | None) -> str:
    """Return how a node whose own setting is `own` opens the location `stored`. It may touch a mount that hangs.

    Raises:
        InvalidSettings: the node may not use it, or cannot.
    """
    check_location(stored, what="the stored backup_to")
    if is_s3(stored) and len(protocols_of(stored)) == 1:
        return stored
    if is_sftp(stored):
        return _with_own_login(stored, own) if own and is_sftp(own) else stored
    if own and (where := _below(stored, own)):
        return where
    raise InvalidSettings(
        f"the stored backup_to is {redacted(stored)}, and the node's own backup_to is neither that nor a parent of it; "
        "only s3:// and sftp:// locations need no such setting"
    )


def _path_of(where: str) -> str | None:
    protocol, is_url, rest = where.partition("://")
    return where if not is_url else rest if protocol in ("file", "local") else None


def _with_own_login(stored: str, own: str) -> str:
    there, mine = urlsplit(stored), urlsplit(own)
    if (there.hostname, there.port or 22) != (mine.hostname, mine.port or 22):
        return stored
    return mine._replace(path=there.path).geturl()


def _below(stored: str, own: str) -> str:
    """Return `stored` with the login of `own`, if it is that location or lies below it; otherwise empty."""
    if (root := _path_of(own)) is not None:
        return stored if PurePath(stored).is_absolute() and lies_in(stored, root) else ""
    parent = stored_form(own)
    rest = stored.removeprefix(parent)
    if not f"{stored}/".startswith(f"{parent}/") or any(word in unquote(rest) for word in ("..", "::", "?", "#", "@")):
        return ""
    start, mark, query = own.partition("?")
    return f"{start.rstrip('/')}{rest}{mark}{query}"
