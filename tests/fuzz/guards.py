"""Fuzzes RAFTKV.EXPECT inside a transaction. An input is its arguments, separated by spaces."""

from raftkv.kv.algorithms.fingerprint import fingerprint
from raftkv.kv.commands.table import encode_commands, parse_request
from raftkv.kv.execute import INTERNAL_ERROR
from raftkv.kv.replies import OK, CommandError
from tests.fuzz.checks import expect
from tests.fuzz.target import Target
from tests.kv.driver import Driver


def run(data):
    """Check that a guard which parses replies alike in the log, and lets a write pass only if it replies OK."""
    guard = [b"RAFTKV.EXPECT", *data.split(b" ")]
    try:
        encode_commands([parse_request(guard)])
    except CommandError:
        return
    driver = Driver()
    driver.write("SET k 1", "HSET h f 1", "SADD s 1", "RPUSH l 1")
    reply = driver.run(guard)
    logged = driver.run([*b"RAFTKV.EXEC 0 2 INCR written".split(), b"%d" % len(guard), *guard])
    expect(reply != INTERNAL_ERROR, "the guard failed inside")
    expect(logged == ([1, OK] if reply == OK else reply), "the guard has another reply in the log")
    expect(driver.run("EXISTS written") == (reply == OK), "a write outlived its guard")


def seeds():
    """Return each read, and one that a guard refuses."""
    reads = (
        b"k ? GET, k ? STRLEN, k  HLEN, h ? HGET f, h ? HMGET f g, h ? HGETALL, h ? HPEXPIRETIME FIELDS 1 f, "
        b"s ? SISMEMBER 1, s ? SMISMEMBER 1 2, s ? SMEMBERS, s ? SCARD, l ? LINDEX 0, l ? LRANGE 0 -1, l  LLEN"
    )
    return reads.replace(b"?", fingerprint(1)).split(b", ")


TARGET = Target("guards", run, seeds)
