"""Fuzzes the parsers that scripts use. The first byte of an input selects one, and the rest is what it reads."""

from raftkv.kv.replies import CommandError, Failure
from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.server.lua.inline import shared_process
from tests.server.lua.rig import Rig

_READERS = (
    "cjson.encode_invalid_numbers(true) return cjson.encode(cjson.decode(ARGV[1]))",
    "return cmsgpack.pack(0, cmsgpack.unpack(ARGV[1]))",
    "return {struct.size(ARGV[1]), struct.unpack(ARGV[1], string.rep('\\200ab\\0', 64))}",
)


def run(data: bytes) -> None:
    """Check that a reader, or the compiler with its first line, returns a result or an error and keeps the process."""
    kind, text = data[:1], data[1:]
    rig = Rig(shared_process())
    try:
        if kind and kind[0] < len(_READERS):
            reply = rig.eval(_READERS[kind[0]], text)
        else:
            reply = rig.do("SCRIPT", "LOAD", text)
    except CommandError:
        return
    expect(not (isinstance(reply, Failure) and reply.message.endswith("the script had no effect")), "no input aborts")


def seeds() -> list[bytes]:
    """Return valid input for each parser."""
    return [
        b'\0{"a": [1, -2.5e3, true, null, "\\u00e9\\ud83d\\ude00\\n"], "b": {}}',
        b"\1\x93\xcd\x01\x00\x81\xa1k\xcb" + bytes(8) + b"\xd9\x02ab\xd3" + bytes(8),
        b"\2>!4bBhi3 <I8c2xfd",
        b"\3#!lua flags=no-writes,allow-oom\nreturn redis.call('get', KEYS[1])",
    ]


TARGET = Target("scripts", run, seeds)
