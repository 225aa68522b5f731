"""Makes text that came from users or from the network safe to print.

A control character in a key, a name or an error could otherwise move the cursor, retitle the window or forge a line.
"""

import re
from typing import Final

_SHORT_ESCAPES: Final = {"\n": r"\n", "\r": r"\r", "\t": r"\t"}
CONTROLS: Final = re.compile(
    r"[\x00-\x1f\x7f-\x9f\u2028\u2029\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069\ud800-\udfff]"
)
"""Control characters, line separators, the characters that reorder text (Bidi_Control), and undecodable bytes."""


def printable(value: object, *, keep: str = "") -> str:
    """Return `value` as text in which control characters and undecodable bytes are written out, as in ``\\x1b``.

    All other characters are unchanged. Applying the function twice changes nothing more.

    Args:
        value: bytes, which are taken as UTF-8, or anything that `str` accepts.
        keep: control characters to leave as they are, such as the newlines of a message with several lines.
    """
    text = value.decode("utf-8", "surrogateescape") if isinstance(value, bytes | bytearray) else str(value)
    if text.isprintable():
        return text
    return CONTROLS.sub(lambda found: found[0] if found[0] in keep else _escaped(found[0]), text)


def _escaped(character: str) -> str:
    code = ord(character)
    if 0xDC80 <= code <= 0xDCFF:  # an undecodable byte
        return f"\\x{code - 0xDC00:02x}"
    if code < 0x80:
        return _SHORT_ESCAPES.get(character, f"\\x{code:02x}")
    return f"\\u{code:04x}"
