"""Formatting of replies."""

import pytest

from raftkv.client.raw_replies import Double, Map, Push, Set, Status, Verbatim
from raftkv.client.replies import Answer
from raftkv.errors import ReplyError
from raftkv_cli.shell.render import for_terminal, has_error, plain

NESTED: Answer = [b"a", [1, [None, Status(b"OK")], []], *[b"x"] * 8]
NESTED_TEXT = """\
 1) "a"
 2) 1) (integer) 1
    2) 1) (nil)
       2) OK
    3) (empty array)
 3) "x"
 4) "x"
 5) "x"
 6) "x"
 7) "x"
 8) "x"
 9) "x"
10) "x"
"""


@pytest.mark.parametrize(
    ("answer", "people", "program"),
    [
        (None, "(nil)\n", b""),
        (True, "(true)\n", b"(true)"),
        (-5, "(integer) -5\n", b"-5"),
        (Status(b"OK"), "OK\n", b"OK"),
        (b'O"K\n\xff', '"O\\"K\\n\\xff"\n', b'O"K\n\xff'),
        (ReplyError("ERR no"), "(error) ERR no\n", b"ERR no"),
        (Double(b"1.50"), "(double) 1.50\n", b"1.50"),
        (Verbatim(b"a\nb"), "a\nb\n", b"a\nb"),
        ([], "(empty array)\n", b""),
        (Map(), "(empty hash)\n", b""),
        (Set(), "(empty set)\n", b""),
        (Push(), "(empty push)\n", b""),
        (NESTED, NESTED_TEXT, b"a\n1\n\nOK\n" + b"\nx" * 8),
        (Set([b"a"]), '1~ "a"\n', b"a"),
        (
            Map([b"k", [1, 2], b"l", None]),
            '1# "k" => 1) (integer) 1\n   2) (integer) 2\n2# "l" => (nil)\n',
            b"k 1\n2\nl ",
        ),
    ],
)
def test_a_reply_for_people_and_for_programs(answer: Answer, people: str, program: bytes) -> None:
    """People see types, quotes and numbers; programs get what it holds, a line for each item."""
    assert for_terminal([b"GET", b"k"], answer).decode() == people
    assert plain(answer) == program


def test_texts_are_shown_as_texts() -> None:
    """The answers to INFO, CLIENT LIST and their like are not quoted; that of another command of the same container is."""
    assert for_terminal([b"info", b"server"], b"# Server\r\na:1\r\n") == b"# Server\r\na:1\r\n"
    assert for_terminal([b"Client", b"List"], b"id=1\n") == b"id=1\n"
    assert for_terminal([b"client", b"getname"], b"n") == b'"n"\n'
    assert for_terminal([b"info"], Status(b"QUEUED")) == b"QUEUED\n"


def test_an_error_inside_is_found() -> None:
    """EXEC answers with a list in which a command may have failed."""
    assert has_error([1, [ReplyError("WRONGTYPE no")]])
    assert not has_error([1, [b"ERR"], None])
