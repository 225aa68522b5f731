"""Valid and invalid arguments for random stream commands, and replies as a client reads them."""

import random

import hiredis

IDS = [b"1", b"2", b"3-1", b"3-2", b"5-0", b"7-7", b"0-1", b"0", b"9-18446744073709551615"]
NEW_IDS = [*IDS, b"3-*", b"7-*", b"11-*", b"0-*"]

WRONG_IDS = [
    *[
        b"x",
        b"",
        b"-",
        b"+",
        b"1-",
        b"-1",
        b"1-x",
        b"1--1",
        b"1-1-1",
        b"01",
        b" 5",
        b"+5",
        b"1-+2",
        b"1- 1",
        b"5-*x",
        b"*-5",
        b"$",
        b">",
    ],
    *[
        b"18446744073709551616",
        b"18446744073709551615-18446744073709551615",
        b"1\x00junk",
        b"1" * 130,
        b"-0",
        b"1--0",
        b"(1",
    ],
]
BOUNDS = [*IDS, b"-", b"+", b"-", b"+", b"(2", b"(3-1", b"(5"]
WRONG_BOUNDS = [
    *WRONG_IDS,
    b"(",
    b"(-",
    b"(+",
    b"(0-0",
    b"(18446744073709551615-18446744073709551615",
    b"-x",
    b"+\x00x",
]
NUMBERS = [b"0", b"1", b"2", b"3", b"10"]
WRONG_NUMBERS = [b"x", b"", b"-1", b"1.5", b"9223372036854775808", b"-9223372036854775808"]


def some(rng: random.Random, right: list[bytes], wrong: list[bytes], share: float = 0.05) -> bytes:
    """One of the right ones, and now and then a wrong one."""
    return rng.choice(wrong if rng.random() < share else right)


def parsed(wire: bytes) -> list[list[object]]:
    """What a client reads."""
    reader = hiredis.Reader(replyError=ValueError)
    reader.feed(wire)
    read: list[list[object]] = reader.gets()
    return read
