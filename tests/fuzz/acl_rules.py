"""Fuzzes the rules of ACL SETUSER and the check of a request. An input is a line of rules and a line with a request."""

from itertools import dropwhile

from msgspec.structs import replace

from raftkv.kv.acl import rules
from raftkv.kv.acl.check import denial
from raftkv.kv.acl.redaction import redacted
from raftkv.kv.acl.users import ALL_COMMANDS, Selector, User
from raftkv.kv.commands.table import SPECS
from raftkv.kv.replies import CommandError
from tests.fuzz.checks import expect
from tests.fuzz.target import Target


def run(data: bytes) -> None:
    """Check that a user's description recreates it, and that any request gets the same decision from both."""
    first, _, second = data.partition(b"\n")
    request = second.split(b" ")
    expect(len(redacted(request)) == len(request), "redaction changes the number of arguments")
    try:
        user = rules.apply(User(b"u"), rules.parse(first.split(b" "), SPECS))
    except CommandError:
        return
    again = rules.apply(User(b"u"), rules.parse(rules.describe(user).split(b" ")[2:], SPECS))
    expected = replace(user, selectors=tuple(map(without_redundant_rules, user.selectors)))
    expect(rules.describe(again) == rules.describe(expected), f"{first!r} does not survive being described")
    expect(denial(user, request) == denial(again, request), "a described user has other permissions")


def without_redundant_rules(selector: Selector) -> Selector:
    """Drop the grants right after `+@all`, or the denials right after `-@all`.

    A repeated rule moves to the end, which can leave them there: `+@all -get +set -get` becomes `+@all +set -get`.
    """
    start, sign = (ALL_COMMANDS, b"+") if selector.commands[:1] == ALL_COMMANDS else ((), b"-")
    return replace(selector, commands=(*start, *dropwhile(lambda rule: rule.startswith(sign), selector.commands)))


def seeds() -> list[bytes]:
    """Return realistic users, each with a request."""
    return [
        b"on >pw ~a* %R~b[cd]? &x* +@read -get +client|id +select|0\nMGET a b",
        b"nopass allkeys allchannels allcommands -@dangerous\nSORT a BY w* LIMIT 0 1 STORE b",
        b"+@all ~a* (%W~b* +set) (&c +publish)\nRAFTKV.ONCE 00 1 0 RAFTKV.EXEC 1 a 0 3 SET b 1 2 GET a",
        b"+@all ~a\\**\nRAFTKV.REGISTRY.TXN IF a* VERSION = 0 THEN DELETE a* a+",
        b"+@stream ~a resetkeys ~b\nXREADGROUP GROUP g c COUNT 1 STREAMS a b > >",
        b"reset +@write ~q\nRAFTKV.TASK.BCLAIM 0 1 1 1 q job",
    ]


TARGET = Target("acl_rules", run, seeds)
