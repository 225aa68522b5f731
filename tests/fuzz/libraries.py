"""Fuzzes the first line of a library, and the payload of FUNCTION RESTORE. Each input is tried as both."""

from contextlib import suppress

from raftkv.kv.rdb.format import with_footer
from raftkv.kv.replies import CommandError
from raftkv.kv.stored_scripts import library_format
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    """Check that each parser refuses `data`, or returns something valid."""
    with suppress(CommandError):
        name = library_format.library_name(data)
        expect(name.replace(b"_", b"a").isalnum(), "a name has only letters, digits and underscores")
    try:
        sources = library_format.decode_libraries(with_footer([data]))
    except CommandError:
        return
    expect(library_format.decode_libraries(library_format.encode_libraries(sources)) == sources, "a dump reads back")


def seeds() -> list[bytes]:
    """Return sources, and payloads without their checksum."""
    return [
        b"#!lua name=a_library_with_a_long_name\n",
        b"#!LUA\t'name=quoted'\r\nreturn",
        b'#!lua NAME="x"\n',
        b"\xf5\x03abc\xf5\xc0\x07\xf5\xc3\x04\x04\x00a\x20\x00",
    ]


TARGET = Target("libraries", run, seeds)
