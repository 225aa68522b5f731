"""The hashes by which `raftkv doctor` compares the nodes' `backup_to`. Two nodes with a common hash use one location.

Anyone who reaches the admin port can read them, so they must not reveal the location:

- The user, password and query of a URL are not hashed.
- The cluster secret is the key, so only its holders can test a guess. During a rotation, each secret gives a hash.
- A hash has 16 bits. That shows a mistake, but one in 65,536 wrong guesses of a location or a secret matches too.
"""

import hmac
import os
import posixpath
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import PurePath
from typing import Final
from urllib.parse import unquote

from raftkv.support.text.files import expand_path, plain_secret

_HASH_BYTES: Final = 2
_ALIASES: Final = {"s3a": "s3", "gcs": "gs", "ssh": "sftp", "local": "file", "az": "abfs", "abfss": "abfs"}
_WRAPPERS: Final = re.compile(r"\A(?:[\w+.-]+::)+")
"""The links without a path at the start of a chain, as in ``simplecache::s3://bucket``."""
_NEXT_LINK: Final = re.compile(r"::(?=[\w+.-]+://)")


def normal_forms(where: str) -> set[str]:
    """Return the forms of the checked location `where` that its other spellings have too.

    A path counts both with and without its links resolved, because another machine may have other links. That touches
    the destination, which may hang, so call this only at a start, when `check_location` has just done the same.
    """
    with suppress(OSError):  # the working directory has been deleted
        if "://" in where:
            return {"::".join(map(_normal_url, _NEXT_LINK.split(_WRAPPERS.sub("", where))))}
        path = expand_path(where)
        return {_normal_path(path), os.path.realpath(path)}
    return set()


def absolute_path(path: str) -> str:
    """Return `path` as it is named from any directory. Its links stay."""
    return _normal_path(expand_path(path))


def lies_in(path: str, root: str) -> bool:
    """Return whether `path` is `root` or below it, once their links are resolved. It may hang like `normal_forms`."""
    return PurePath(os.path.realpath(path)).is_relative_to(os.path.realpath(expand_path(root)))


def _normal_path(path: os.PathLike[str]) -> str:
    return os.path.abspath(path).replace("//", "/")  # `abspath` keeps two leading slashes


def _normal_url(url: str) -> str:
    protocol, _, rest = url.partition("://")
    protocol = _ALIASES.get(protocol, protocol)
    if protocol == "file":
        return _normal_path(expand_path(rest))
    authority, _, path = rest.partition("/")  # a path may hold : and @, which redaction would take for a login
    host, _, path = f"{authority.rpartition('@')[2]}/{path}".partition("?")[0].partition("/")
    if protocol == "sftp":
        host, path = host.lower().removesuffix(":22"), posixpath.normpath(unquote(path).lstrip("/"))
    elif protocol == "abfs" and (container := re.match(r"[a-z0-9-]+@", rest)):  # it stands in the place of a user
        host = container[0] + host
    return f"{protocol}://{host}/{path.rstrip('/')}"


def location_hashes(forms: Collection[str], secrets: Iterable[bytes]) -> list[str]:
    """Return the hash of each of a location's `forms` with each of the node's `secrets`, in hexadecimal."""
    messages = [b"raftkv backup location " + form.encode(errors="backslashreplace") for form in forms]
    keys = map(plain_secret, secrets)
    return sorted({hmac.digest(key, message, "sha256")[:_HASH_BYTES].hex() for key in keys for message in messages})
