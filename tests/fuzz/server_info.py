"""Fuzzes the importer's reader of INFO replies."""

from raftkv.admin.redis_import.free_memory import free_bytes
from raftkv.admin.redis_import.server_info import ServerInfo
from tests.fuzz.checks import expect
from tests.fuzz.target import Target

_COMMANDS = {"set", "function|load", "del"}


def run(data: bytes) -> None:
    """Check that no content raises, or hides the lines that follow it."""
    before, after = (ServerInfo(data + b"\r\ncmdstat_dEl:calls=%d,usec=1\r\nrole:a:b\r\n" % calls) for calls in (1, 2))
    expect(after["role"] == "a:b", "a line hides later ones")
    expect(after.called_since(before, _COMMANDS) == ["DEL"], "the wrong commands are reported as called")
    expect(free_bytes(data, data) > 0, "the source could not be read at all")


def seeds() -> list[bytes]:
    """Return each kind of line, and a count that is too long for `int`."""
    return [
        b"# Server\r\nrun_id:ab\r\nexecutable:/opt/caf\xe9/redis\r\n\r\ncmdstat_function|load:calls=0,rejected_calls=1",
        b"cmdstat_set:calls=" + b"9" * 4_400,
        b"used_memory:9\r\nmaxmemory:8\r\nnormal 1 0 0 maxmemory-clients 5%",
    ]


TARGET = Target("server_info", run, seeds, max_bytes=8_192)
