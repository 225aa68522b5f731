"""Fuzzes what people write and read: encodings, durations, sizes, command files and terminal output."""

import io
from contextlib import suppress

from raftkv.errors import InvalidRequest, InvalidSettings
from raftkv.support.text.files import decode_text, plain_secret
from raftkv.support.text.terminal import printable
from raftkv.support.text.units import parse_duration_ms, parse_size_bytes
from raftkv_cli.shell.script import steps_of
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    """Check that each parser returns a usable value or raises its documented error."""
    expect(not set(printable(data)) & set("\x1b\x07\x9b\r\n"), "a control character is printed")
    expect(bool(plain_secret(data)) == bool(data), "a secret has become empty")
    with suppress(InvalidSettings):
        expect("\r" not in decode_text(data, what="file"), "a line does not end with LF")
    for parse in (parse_duration_ms, parse_size_bytes):
        with suppress(ValueError):
            expect(parse(data.decode()) >= 0, "a quantity is negative")
    with suppress(InvalidRequest):
        for step in steps_of(io.BytesIO(data)):
            expect(bool(step.words) != bool(step.problem) and step.repeat > 0, "a step is neither command nor problem")
    as_value = b"*2\r\n$4\r\nECHO\r\n$%d\r\n%b\r\n" % (len(data), data)
    expect([step.words for step in steps_of(io.BytesIO(as_value))] == [[b"ECHO", data]], "a value runs as a command")


def seeds() -> list[bytes]:
    """Return an example of each format."""
    return [b"1h30m", b"1.5 GiB", "# note\r\n3 INCR 'a b'\r\nquit".encode("utf-16"), b"*1\r\n$4\r\nPING\r\nPING\n"]


TARGET = Target("written", run, seeds)
