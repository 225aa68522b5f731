"""Makes text that came from users or from the network safe to print.

A control character in a key, a name or an error could otherwise move the cursor, retitle the window or forge a line.
"""

from __future__ import annotations

from typing import Final

_SHORT_ESCAPES: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}
_JOINERS: Final = "\u200c\u200d"  # ordinary in Persian, Indic scripts and emoji


def printable(value: object, *, keep: str = "") -> str:
    """Return `value` as text in which control characters and undecodable bytes are written out, as in ``\\x1b``.

    Letters of any script are unchanged. Applying the function twice changes nothing more.

    Args:
        value: bytes, which are taken as UTF-8, or anything that `str` accepts.
        keep: control characters to leave as they are, such as the newlines of a message with several lines.
    """
    text = value.decode("utf-8", "surrogateescape") if isinstance(value, bytes | bytearray) else str(value)
    if text.isprintable():
        return text
    return "".join(one if one.isprintable() or one in keep or one in _JOINERS else _escaped(one) for one in text)


def _escaped(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # an undecodable byte
        return f"\\x{code - 0xDC00:02x}"
    if code < 0x80:
        return _SHORT_ESCAPES.get(character, f"\\x{code:02x}")
    return f"\\u{code:04x}" if code <= 0xFFFF else f"\\U{code:08x}"
