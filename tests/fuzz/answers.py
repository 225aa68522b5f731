"""Fuzzes the reply parser that the CLI uses to display replies."""

from collections.abc import Iterable

from raftkv.client.raw_replies import VerbatimReader
from raftkv.client.replies import Answer
from raftkv.errors import ProtocolError
from raftkv_cli.shell.render import for_terminal, has_error, plain
from tests.fuzz.checks import bounded, expect, splits
from tests.fuzz.target import Target


def read(pieces: Iterable[bytes]) -> tuple[list[Answer], bool]:
    """Return the replies in `pieces`, and whether a protocol error followed them."""
    reader = VerbatimReader()
    answers: list[Answer] = []
    try:
        for piece in pieces:
            reader.feed(piece)
            reader.take(answers, 1 << 30)
    except ProtocolError:
        return answers, True
    return answers, False


def run(data: bytes) -> None:
    """Check that the replies do not depend on splitting, have bounded cost, and can be displayed."""
    answers, broken = bounded(
        data, lambda: read([data]), steps=500 + 100 * len(data), peak_bytes=20_000 + 400 * len(data)
    )
    for pieces in splits(data):
        found, found_broken = read(pieces)
        expect((repr(found), found_broken) == (repr(answers), broken), "the answers depend on the pieces")
    for answer in answers:
        shown = for_terminal([b"GET"], answer)
        expect(shown.endswith(b"\n"), "an answer that is shown does not end its line")
        expect(b"(error)" in shown or not has_error(answer), "an error is not shown")
        plain(answer)


def seeds() -> list[bytes]:
    """Return every type of reply, also nested."""
    simple = b"+OK\r\n-ERR no\r\n:-12\r\n$5\r\na\x00\r\nb\r\n$-1\r\n*-1\r\n_\r\n#t\r\n#f\r\n"
    simple += b",1.5\r\n(123456789012345678901\r\n!5\r\nERR x\r\n=6\r\ntxt:ab\r\n"
    nested = b"*3\r\n*0\r\n%1\r\n$1\r\na\r\n*1\r\n:1\r\n~2\r\n+a\r\n$0\r\n\r\n>2\r\n$7\r\nmessage\r\n%0\r\n"
    return [
        simple,
        nested,
        b"*1\r\n" * 70 + b":1\r\n",
        b"$99999999999\r\nx",
        b"*2000000000\r\n:1\r\n",
        b"?\r\n",
        b"$1\r\nabc",
    ]


TARGET = Target("answers", run, seeds)
