"""Reads the text files that people write, so that a file reads the same whichever editor or shell saved it.

Notepad adds a byte order mark (BOM), Windows PowerShell redirects to UTF-16, and both end lines with CRLF. Python's
`json.detect_encoding` recognizes these encodings in any text that has a BOM or begins with an ASCII character.
"""

import codecs
import os
from pathlib import Path
from typing import Final

from raftkv.errors import InvalidSettings

MAX_FILE_BYTES: Final = 1 << 20


def decode_text(data: bytes, *, what: str) -> str:
    """Decode the contents of a text file. The result has no BOM, and its lines end with ``\\n``.

    Args:
        data: UTF-8, UTF-16 or UTF-32, with any line endings.
        what: names the file in the error message.

    Raises:
        InvalidSettings: `data` is in another encoding.
    """
    try:
        return _normalized(data.decode(detect_encoding(data)))
    except UnicodeDecodeError as error:
        line = error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
        name = error.encoding.upper().removesuffix("-LE").removesuffix("-BE")
        raise InvalidSettings(f"{what}, line {line}, is not {name}; save the file as UTF-8") from error


def detect_encoding(data: bytes) -> str:
    """Return the Unicode encoding of a text that begins with `data`."""
    import json  # it would slow the start of every client

    return json.detect_encoding(data)


def _normalized(text: str) -> str:
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    return text.lstrip("\ufeff").replace("\n\ufeff", "\n")  # concatenated files have a BOM at the start of each


def plain_secret(secret: bytes) -> bytes:
    """Return a secret as a UTF-8 file without BOM would hold it. A secret that is not text is returned unchanged.

    Peers and backups derive keys from the result, so it must never change for any input.

    Args:
        secret: a file's bytes without surrounding whitespace, whose removal may have split a UTF-16 character.
    """
    encoding, zeros = detect_encoding(secret), [byte == 0 for byte in secret[:4]]
    if encoding.endswith(("-le", "-be")) and zeros not in ([False, True] * 2, [True, False] * 2):
        encoding = "utf-8"  # without a BOM, only two ASCII characters distinguish UTF-16 from random bytes
    is_big_endian = encoding == "utf-16-be" or secret.startswith(codecs.BOM_UTF16_BE)
    whole = secret[: len(secret) // 2 * 2] if is_big_endian else secret
    try:
        return _normalized(whole.decode(encoding)).encode().strip() or secret
    except UnicodeDecodeError:
        return secret


def read_bytes(path: str | os.PathLike[str], *, what: str, max_bytes: int = MAX_FILE_BYTES) -> bytes:
    """Return the contents of a small file that the user named.

    Args:
        path: the file; ``~`` is expanded.
        what: precedes the path in error messages, for example ``--tls-ca``.
        max_bytes: the size limit.

    Raises:
        InvalidSettings: the file is unreadable or too large.
    """
    try:
        with expand_path(path).open("rb") as file:
            data = file.read(max_bytes + 1)
    except OSError as error:
        raise InvalidSettings(f"{what} {path} cannot be read: {error.strerror}") from error
    except ValueError as error:  # a NUL byte in the path
        raise InvalidSettings(f"{what} {str(path)!r} cannot be read: {error}") from error
    if len(data) > max_bytes:
        raise InvalidSettings(f"{what} {path} is larger than the limit of {max_bytes} bytes")
    return data


def read_text(path: str | os.PathLike[str], *, what: str, max_bytes: int = MAX_FILE_BYTES) -> str:
    """Return the text of a small file that the user wrote: `read_bytes`, then `decode_text`.

    Raises:
        InvalidSettings: the file is unreadable, too large or not text.
    """
    return decode_text(read_bytes(path, what=what, max_bytes=max_bytes), what=f"{what} {path}")


def expand_path(path: str | os.PathLike[str], *, base: Path | None = None) -> Path:
    """Return `path` with a leading ``~`` or ``~user`` replaced by the home directory.

    Release 0.1.0 took ``~`` literally. If the literal path is a file or a directory with contents, it is returned
    instead, so that a node still finds its data. `tilde_warning` detects that case.

    Args:
        path: the path as the user wrote it.
        base: the directory against which a relative path is resolved; by default it stays relative.
    """
    literal = Path(path) if base is None else base / path
    written = os.fspath(path)
    if not written.startswith("~") or "\0" in written or _is_in_use(literal):
        return literal
    expanded = Path(os.path.expanduser(written))  # Path.expanduser raises for an unknown user
    return expanded if expanded.is_absolute() else literal


def tilde_warning(path: Path) -> str:
    """Return a warning if `path`, a result of `expand_path`, still has a ``~`` in it; otherwise an empty string."""
    name = next((part for part in path.parts if part.startswith("~")), None)
    if name is None:
        return ""
    return (
        f"{path.absolute()} is in a directory that is literally named {name}, not in a home directory. It is used "
        "as it is; to use the home directory, stop the node and move the data there"
    )


def _is_in_use(path: Path) -> bool:
    try:
        return any(path.iterdir()) if path.is_dir() else path.exists()
    except OSError:  # it may hold data, and using it reports the error
        return True
