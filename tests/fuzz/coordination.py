"""Fuzzes the coordination and task commands: their parsers, and the state that any sequence of them leaves.

An input is a script of requests, one per line, without the ``RAFTKV.`` prefix. An empty line lets 300 ms pass. Unlike
in the `requests` target, no framing is in the way, so most mutations reach a parser.
"""

from collections import Counter

from raftkv.codec.resp import encode_replies
from raftkv.kv.commands.table import decode_logged, encode_commands, parse_request
from raftkv.kv.execute import INTERNAL_ERROR
from raftkv.kv.replies import CommandError
from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.kv.driver import Driver

MOST_LINES = 40


def run(data):
    """Check that each request gets a reply, and that the history and the task counts match the state."""
    driver = Driver()
    for line in data.split(b"\n")[:MOST_LINES]:
        if not line:
            driver.pass_ms(300)
        elif line.startswith((b"LEASE.", b"REGISTRY.", b"LOCK.", b"TASK.")):
            execute(driver, (b"RAFTKV." + line).split(b" "))
    replayed = {}
    for event in driver.run([b"RAFTKV.REGISTRY.HISTORY", b"0", b"", b"PREFIX"])[1]:
        replayed[event[0]] = event
    entries = driver.run([b"RAFTKV.REGISTRY.RANGE", b"", b"PREFIX"])[2]
    expect(entries == sorted(event for event in replayed.values() if event[4]), "the history does not match the keys")
    counts = driver.run([b"RAFTKV.TASK.COUNTS"])
    counted = Counter({(queue, state): count for queue, row in counts.items() for state, count in row.items()})
    listed = Counter((task[b"queue"], task[b"state"]) for task in driver.run([b"RAFTKV.TASK.LIST"])[1])
    expect(counted == listed, "the counts do not match the tasks")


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
        (
            b"LEASE.GRANT 200\nTASK.ENQUEUE a q f x PRIORITY -1 RETRIES 1 BACKOFF 5 TIMEOUT 9 KEEP 1000\n"
            b"TASK.CLAIM 1 2 1 q f g\nTASK.HELD 1 0\nTASK.CHECK a 3\nTASK.FAIL a 3 e CRASHED\nTASK.BCLAIM 5 1 1 1 q f\n"
            b"TASK.COMPLETE a 5 r 2 INCR n 5 RAFTKV.TASK.ENQUEUE b q f y\nTASK.WAIT a 1 5\n"
            b"TASK.CLAIM 1 1 1 q f\n\n\n\n\n"
        ),
        (
            b"LEASE.GRANT 900\nTASK.ENQUEUE a q f x DELAY 100\nTASK.ENQUEUE b q g x AT 7 CRON s MISSED\n\n"
            b"TASK.CLAIM 1 1 1 q f\nTASK.RELEASE a 3\nTASK.CANCEL a\nTASK.RETRY a\nTASK.SHOW a\n"
            b"TASK.LIST AFTER 0 COUNT 1 STATE queued QUEUE q NAME f\nTASK.COUNTS"
        ),
        b"REGISTRY.STREAM 1 10 a PREFIX\nREGISTRY.PUT a v\nREGISTRY.STREAM 1 0 a",
        b"TASK.ENQUEUE b q g x AT 7 CRON s\nTASK.DECLARE 0 q g s\nTASK.DECLARE 0 q g t q f u\nTASK.DECLARE 0 q g s",
        (
            b"LEASE.GRANT 900\nTASK.ENQUEUE a q f x RETRIES 1 LIMIT 1 KEY k\nTASK.ENQUEUE b q f x LIMIT 1 KEY k\n"
            b"TASK.SERVE 1 1 q f\nTASK.TAKE 1 2 PROFILE\nTASK.FAIL a 6 e DELAY 5\nTASK.BTAKE 5 1 1 PROFILE\n"
            b"TASK.POSTPONE b 8 why\nTASK.DELETE a scheduled\n\n\n\n\n"
        ).replace(b"PROFILE", Driver().write("RAFTKV.LEASE.GRANT 900", "RAFTKV.TASK.SERVE 1 1 q f")[1]),
        (
            b'LEASE.GRANT 900\nTASK.ENQUEUE a q f x LIMIT 1 PER 400\nTASK.ENQUEUE b q f x AFTER ["a"] LIMIT 1 PER 400\n'
            b'TASK.ENQUEUE c q f x AFTER ["a","b"] EVENIFFAILED\nTASK.ENQUEUE d q f x AFTER ["e"]\nTASK.CLAIM 1 1 1 q f\n'
            b"TASK.CANCEL a\n\nTASK.RETRY a\nTASK.RETRY b\n\nTASK.DELETE a queued\n\nTASK.DELETE b failed\n\n"
        ),
        (
            b"LEASE.GRANT 900\nTASK.ENQUEUE a q f x LIMIT 2 PER 400 ADJUSTABLE\nTASK.CLAIM 1 1 1 q f\nTASK.LIMITS 1 q f 1 900\n"
            b'TASK.ENQUEUE b q f x AFTER ["a"] READER default LIMIT 1 ADJUSTABLE\n\nTASK.LIMITS 1 q f 0 0 g 3 5\n'
        ),
    ]


TARGET = Target("coordination", run, seeds)
