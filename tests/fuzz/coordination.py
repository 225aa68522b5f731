"""Fuzzes the lease, registry and lock commands: their parsers, and the state that any sequence of them leaves.

An input is a script of requests, one per line, without the ``RAFTKV.`` prefix. An empty line lets 300 ms pass. Unlike
in the `requests` target, no framing is in the way, so most mutations reach a parser.
"""

from raftkv.codec.resp import encode_replies
from raftkv.kv.commands.table import CommandError, decode_logged, encode_commands, parse_request
from raftkv.kv.execute import INTERNAL_ERROR
from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.kv.driver import Driver

MOST_LINES = 40


def run(data):
    """Check that each request gets a reply, and that the history accounts for the registry's keys."""
    driver = Driver()
    for line in data.split(b"\n")[:MOST_LINES]:
        if not line:
            driver.pass_ms(300)
        elif line.startswith((b"LEASE.", b"REGISTRY.", b"LOCK.")):
            execute(driver, (b"RAFTKV." + line).split(b" "))
    replayed = {}
    for event in driver.run([b"RAFTKV.REGISTRY.HISTORY", b"0", b"", b"PREFIX"])[1]:
        replayed[event[0]] = event
    entries = driver.run([b"RAFTKV.REGISTRY.RANGE", b"", b"PREFIX"])[2]
    expect(entries == sorted(event for event in replayed.values() if event[4]), "the history does not match the keys")


def execute(driver, request):
    """Check that a request becomes an error, or a command that the log can hold and that is applied without a fault."""
    try:
        command = parse_request(request)
    except CommandError as error:
        expect(encode_replies([error.failure], 3).count(b"\n") == 1, "an error does not fit in a line")
        return
    if command.kind.value == "write":
        expect(list(decode_logged(encode_commands([command]))) == [command], f"{command} does not survive the log")
    reply = driver.run(request)
    encode_replies([reply], 3)
    expect(reply != INTERNAL_ERROR, f"{command} failed inside")


def seeds():
    """Return scripts with every command and option."""
    return [
        b"LEASE.GRANT 100\nLEASE.GRANT 500\nLEASE.RENEW 1 2 3\nLEASE.TTL 2\n\nLEASE.REVOKE 2\nLEASE.TTL 1",
        (
            b"LEASE.GRANT 200\nREGISTRY.PUT a/b v LEASE 1\nREGISTRY.PUT a/c w\nREGISTRY.RANGE a/ PREFIX LIMIT 1\n\n"
            b"REGISTRY.WATCH 1 10 a END b\nREGISTRY.HISTORY 2 a/b\nREGISTRY.DELETE a END \xff"
        ),
        (
            b"REGISTRY.TXN IF k CREATE = 0 IF k MOD < 9 THEN PUT k v 0 ELSE RANGE a z\n"
            b"REGISTRY.TXN IF k VALUE != w IF k VERSION > 0 IF k LEASE = 0 "
            b"THEN DELETE k l THEN PUT m v 0 THEN RANGE a z"
        ),
        (
            b"LEASE.GRANT 200\nLEASE.GRANT 900\nLOCK.ACQUIRE l 1 SLOTS 1 VALUE v\nLOCK.ACQUIRE l 2\n"
            b"LOCK.ACQUIRE l 2 NOWAIT\nLOCK.WAIT l 2 5\nLOCK.CHECK l 1\n\n"
            b"LOCK.OBSERVE l 0 1 5\nLOCK.HOLDERS l\nLOCK.RELEASE l 2"
        ),
    ]


TARGET = Target("coordination", run, seeds)
