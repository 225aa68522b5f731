"""Formats replies as redis-cli does: numbered, typed and quoted for a terminal, or raw for a program."""

from collections.abc import Sequence
from typing import Final

from raftkv.client.raw_replies import Double, Map, Push, Set, Status, Verbatim
from raftkv.client.replies import Answer
from raftkv.errors import ReplyError
from raftkv.support.text.terminal import printable
from raftkv_cli.shell.quoting import quoted_text

_TEXTS: Final = frozenset({"INFO", "CLIENT INFO", "CLIENT LIST", "CLUSTER INFO", "CLUSTER NODES", "RAFTKV.STATUS"})
"""Commands whose reply is readable text, which is printed unquoted."""
_MARKS: Final[dict[type, bytes]] = {Map: b"#", Set: b"~"}
_EMPTY: Final[dict[type, bytes]] = {Map: b"(empty hash)", Set: b"(empty set)", Push: b"(empty push)"}


def for_terminal(args: Sequence[bytes], answer: Answer) -> bytes:
    """Format the reply to the command `args` for a terminal, with a trailing newline."""
    if isinstance(answer, bytes) and not isinstance(answer, Status) and is_text(args):
        return _as_text(plain(answer)).rstrip(b"\n") + b"\n"
    return pretty(answer)


def _as_text(data: bytes) -> bytes:
    """Return `data` with its control characters written out, except for tabs and the ends of lines."""
    return b"\r\n".join(printable(part, keep="\n\t").encode() for part in data.split(b"\r\n"))


def is_text(args: Sequence[bytes]) -> bool:
    """Return whether the reply to the command `args` is readable text."""
    words = [arg.decode("utf-8", "replace").upper() for arg in args[:2]]
    return bool(words) and (words[0] in _TEXTS or " ".join(words) in _TEXTS)


def pretty(answer: Answer, margin: bytes = b"") -> bytes:
    """Format a reply with its types. `margin` indents every line but the first."""
    match answer:
        case None:
            return b"(nil)\n"
        case bool():
            return b"(true)\n" if answer else b"(false)\n"
        case int():
            return b"(integer) %d\n" % answer
        case ReplyError():
            return b"(error) " + _as_text(plain(answer)) + b"\n"
        case Double():
            return b"(double) " + answer + b"\n"
        case Status() | Verbatim():
            return _as_text(answer) + b"\n"
        case bytes():
            return quoted_text(answer) + b"\n"
        case list():
            return _format_list(answer, margin)
    return plain(answer) + b"\n"


def _format_list(items: list[Answer], margin: bytes) -> bytes:
    if not items:
        return _EMPTY.get(type(items), b"(empty array)") + b"\n"
    step = 2 if isinstance(items, Map) else 1
    mark = _MARKS.get(type(items), b")")
    width = len(str(len(items) // step))
    inner = margin + b" " * (width + 2)
    lines = []
    for number, item in enumerate(items[::step], 1):
        line = str(number).rjust(width).encode() + mark + b" " + pretty(item, inner)
        if step == 2:
            line = line.removesuffix(b"\n") + b" => " + pretty(items[2 * number - 1], inner)
        lines.append(line if number == 1 else margin + line)
    return b"".join(lines)


def plain(answer: Answer) -> bytes:
    """Format a reply raw: one list item per line, or one map key and its value per line."""
    match answer:
        case None:
            return b""
        case bool():
            return b"(true)" if answer else b"(false)"
        case bytes():
            return bytes(answer)
        case Map():
            return b"\n".join(
                plain(key) + b" " + plain(value) for key, value in zip(answer[::2], answer[1::2], strict=True)
            )
        case list():
            return b"\n".join(map(plain, answer))
        case _:
            return str(answer).encode("utf-8", "replace")


def has_error(answer: Answer) -> bool:
    """Return whether a reply is or contains an error."""
    return isinstance(answer, ReplyError) or (isinstance(answer, list) and any(map(has_error, answer)))
