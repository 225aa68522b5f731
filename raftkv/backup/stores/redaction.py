"""Removes the secrets from a backup's URL, and from messages that quote it.

The URL may be mistyped: a password may hold a / or an @ that should have been escaped. Everything up to the last @ is
therefore hidden, unless it cannot hold a password.
"""

import re
from typing import Final

from raftkv.support.text.files import expand_path

_LEADING_LOGIN: Final = re.compile(r"\A(?P<scheme>[\w+.:-]+://)(?P<login>.*@)", re.DOTALL)
_QUOTED_LOGIN: Final = re.compile(r"(?P<scheme>://)(?P<login>\S*@)")
"""Inside a longer text, a URL ends at a space."""
_SFTP_LOGIN: Final = re.compile(r"\A(?P<scheme>(sftp|ssh)://)((?P<login>[^/]*)@)?")
_QUERY: Final = re.compile(r"\?[^\s'\"]*")


def redacted(text: str) -> str:
    """Return `text` without the user, password and query of any URL in it."""
    if "://" not in text:
        return text
    login = _LEADING_LOGIN if _LEADING_LOGIN.match(text) else _QUOTED_LOGIN
    return _QUERY.sub("", login.sub(_hide_login, text))


def _hide_login(found: re.Match[str]) -> str:
    scheme, login = found["scheme"], found["login"]
    authority, slash, path = login.partition("/")
    if slash and ":" not in login:  # there is no password, so the last @ is in the path
        host = authority.rpartition("@")[2]
        return f"{scheme}{host}/{path}"
    if slash and "@" in authority:  # the last @ is probably in the path, so what follows must not look like the host
        return f"{scheme}...@"
    return scheme


def redacted_after_login(url: str) -> str:
    """Like `redacted`, for a URL that has been opened. An SFTP server has then confirmed where the password ends."""
    if _SFTP_LOGIN.match(url):
        return _QUERY.sub("", _SFTP_LOGIN.sub(r"\g<scheme>", url))
    return redacted(url)


def with_user_only(url: str) -> str:
    """Like `redacted_after_login`, but keep the user of an SFTP server, and mark the place of its password."""
    shown, found = redacted_after_login(url), _SFTP_LOGIN.match(url)
    if not found or not found["login"]:
        return shown
    user, _, password = found["login"].partition(":")
    return shown.replace("://", f"://{user}:PASSWORD@" if password else f"://{user}@", 1)


def without_password(where: str) -> str:
    """Return the location `where` so that it can be stored, and opened elsewhere unless it needs a password."""
    if "://" in where:
        return with_user_only(where).replace(":PASSWORD@", "@", 1)
    return where and str(expand_path(where).absolute())
