"""SORT and SORT_RO: results match Redis, STORE creates an independent list, and limits are enforced."""

import random

import pytest

from raftkv.kv.commands import sort
from raftkv.kv.commands.sort import Order, Sort, SortedElements
from raftkv.kv.limits.cost_limits import TooSlowForLoop
from raftkv.kv.replies import Failure, Reply
from raftkv.kv.rows.encoding import COLLECTIONS_ROW, ELEMENTS, ELEMENTS_END
from raftkv.kv.state import keyspace
from raftkv.kv.state.keyspace import Changes, Keyspace
from raftkv.kv.versions import v1_rules
from tests.kv.driver import Driver, lower_limits
from tests.kv.redis_server import RedisServer
from tests.scale import scaled

ELEMENTS_OF = {
    b"l": [b"3", b"1", b"10", b"2", b"-1.5", b"2", b"0x10", b"inf", b"", b" 7"],
    b"w": [b"b", b"a", b"ab", b"B", b"10", b"9", b"\xff"],
    b"s": [b"5", b"3", b"40", b"-2"],
    b"t": [b"x", b"y", b"Z", b"3"],
    b"z": [b"7", b"2", b"11", b"30"],
}
OPTIONS = ["asc", "desc", "alpha", "limit", "by", "get", "store", "junk", "get", "by"]
PATTERNS = [
    b"w_*",
    b"w_*->f",
    b"h_*->f",
    b"h_*->no",
    b"h_*",
    b"nosort",
    b"#",
    b"*",
    b"w_*->",
    b"o_*",
    b"no_*",
    b"*->f",
    b"l*",
]
LIMITS = [b"0", b"1", b"2", b"-1", b"-3", b"100", b"9223372036854775807", b"x"]


def filled() -> list[list[bytes]]:
    """Requests that make something to sort, and weights in strings, hashes and values of the wrong type."""
    requests = [[b"rpush", key, *ELEMENTS_OF[key]] for key in (b"l", b"w")] + [
        [b"sadd", key, *ELEMENTS_OF[key]] for key in (b"s", b"t")
    ]
    requests.append(
        [b"zadd", b"z", *(part for score, member in enumerate(ELEMENTS_OF[b"z"]) for part in (b"%d" % score, member))]
    )
    for number, element in enumerate(dict.fromkeys(each for found in ELEMENTS_OF.values() for each in found)):
        requests.append([b"set", b"w_" + element, b"%d" % (number * 7 % 31)])
        if number % 3:
            requests.append([b"hset", b"h_" + element, b"f", b"%d.5" % (number * 5 % 17)])
        if number % 4 == 0:
            requests.append([b"rpush", b"o_" + element, b"x"])
    return [*requests, [b"set", b"text", b"v"], [b"hset", b"hash", b"f", b"v"]]


def request(rng: random.Random) -> list[bytes]:
    """A request to sort."""
    name = rng.choice([b"sort", b"sort", b"sort_ro"])
    made = [name, rng.choice([b"l", b"w", b"s", b"t", b"z", b"z", b"stored", b"no", b"text", b"hash"])]
    for option in rng.sample(OPTIONS, rng.randrange(5)):
        if option == "junk" and rng.random() < 0.8:
            continue
        made.append(option.encode())
        if option == "limit":
            made += [rng.choice(LIMITS), rng.choice(LIMITS)]
        elif option in ("by", "get"):
            made.append(rng.choice(PATTERNS))
        elif option == "store":
            made.append(rng.choice([b"stored", b"stored", b"l2", b"text2"]))
        if rng.random() < 0.02:
            made.pop()
    return made


def in_an_order(args: list[bytes]) -> bool:
    """Whether what Redis answers follows from the request: sets are in no order, and equal weights leave elements in none."""
    words = [arg.lower() for arg in args]
    weights = [words[at + 1] for at, word in enumerate(words[:-1]) if word == b"by"]
    if any(b"*" not in weight for weight in weights):
        return args[1] not in (b"s", b"t") or b"store" in words
    return not weights or b"alpha" not in words


@pytest.mark.long
@pytest.mark.parametrize("seed", range(6))
def test_sort_agrees_with_redis(server: RedisServer, seed: int) -> None:
    """Random requests, right and wrong, get the same reply from both, and leave the same lists."""
    rng = random.Random(seed)
    driver = Driver()
    server.ask([b"flushall"])
    for args in filled():
        assert driver.run(args) == server.ask(args)
    for _ in range(scaled(1500)):
        args = request(rng)
        if not in_an_order(args):
            continue
        assert driver.run(args) == server.ask(args), args
        look = [b"lrange", b"stored", b"0", b"-1"]
        assert driver.run(look) == server.ask(look), args


WRONG = """sort|sort l by|sort l get|sort l limit 1|sort l limit x 1|sort l limit 1 x|sort l store|sort_ro l store x|sort l foo|sort_ro
sort l by nosort get|sort text|sort hash foo|sort text limit x 1|sort w|sort w by w_*->f desc|sort l limit 0 1 limit 1 1
sort l desc by nosort limit 1 3|sort z by nosort desc limit 1 2|sort s by nosort store stored|sort no store stored|exists stored"""


@pytest.mark.parametrize("line", [one for line in WRONG.splitlines() for one in line.split("|")])
def test_errors_match_redis(server: RedisServer, line: str) -> None:
    driver = Driver()
    server.ask([b"flushall"])
    for args in filled():
        driver.run(args)
        server.ask(args)
    args = line.encode().split()
    assert driver.run(args) == server.ask(args)


def test_the_alphabet_is_that_of_bytes() -> None:
    """With ALPHA, and by weights that are texts: none at all comes first, and equal ones leave the elements as they are, also backwards."""
    driver = Driver()
    driver.write("rpush k c a b", "set w_a x", "set w_c x", "rpush up B a A b")
    assert driver.run("sort_ro k by w_* alpha") == [b"b", b"c", b"a"]
    assert driver.run("sort_ro k by w_* alpha desc") == [b"c", b"a", b"b"]
    assert driver.run("sort_ro up alpha") == [b"A", b"B", b"a", b"b"]


def test_a_stored_list_takes_the_place_of_whatever_was_there() -> None:
    """It can be that which is sorted, and what was there goes away with its expiry, also when nothing is to be stored."""
    driver = Driver()
    driver.write("rpush k 3 1 2", "hset to f v", "expire to 100", "expire k 100")
    assert driver.write("sort k store k", "sort k desc get # get no_* store to") == [3, 6]
    assert driver.read("lrange k 0 -1") == [b"1", b"2", b"3"]
    assert driver.read("lrange to 0 -1") == [b"3", b"", b"2", b"", b"1", b""]
    assert (driver.read("ttl to"), driver.read("ttl k")) == (-1, -1)
    assert driver.write("sort none store k", "sort none store to") == [0, 0]
    assert driver.store.count(ELEMENTS, ELEMENTS_END) == 0
    assert driver.store.get(COLLECTIONS_ROW) is None


def test_a_stored_list_wakes_blocked_clients() -> None:
    """The key of STORE has gained elements."""
    driver = Driver()
    driver.write("rpush k 3 1 2")
    changes = keyspace.Changes(driver.store, 2, driver.now_ms, 1, 1)
    assert Sort(b"k", Order(), b"to").apply(changes) == 3
    assert tuple(changes.pushed) == (b"to",)


BOUNDED = ["", " by w_*", " get w_*", " store to", " by h_*->f", " by nosort"]


def check_what_is_visited(monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    """Sort again and again in one entry, and as a read that may visit little."""
    driver = Driver(version=1)
    driver.write("rpush k " + " ".join(map(str, range(8))))
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 20)
    replies = driver.write(*[f"sort k{options}"] * 4)
    each = 8 if options in ("", " by nosort") else 16
    done = 20 // each
    assert [isinstance(reply, Failure) and "would visit too many elements" in reply.message for reply in replies] == [
        number >= done for number in range(4)
    ]
    if "store" not in options:
        keys = Keyspace(driver.store, driver.now_ms, visits=each - 1)
        order = sort._parse(f"sort k{options}".encode().split(), may_store=False)[0]
        with pytest.raises(TooSlowForLoop):
            SortedElements(b"k", order).read(keys)


@pytest.mark.parametrize("options", BOUNDED)
def test_elements_visited_by_sort_are_bounded(monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    """Elements, keys that a pattern names, and what is stored: the commands of one entry visit no more than it may, and the one that would
    is refused and changes nothing. A read that visits many is for a view."""
    check_what_is_visited(monkeypatch, options)


@pytest.mark.parametrize("options", BOUNDED)
def test_visits_that_do_not_count_are_noticed(monkeypatch: pytest.MonkeyPatch, options: str) -> None:
    """Where elements, looked up keys or stored items do not count, the check above fails."""
    if options in ("", " by nosort"):
        monkeypatch.setattr(Keyspace, "_counted", lambda keys, found: found)
    else:
        for kind in (Keyspace, Changes):
            monkeypatch.setattr(kind, "visit", lambda keys, size=0: None)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        check_what_is_visited(monkeypatch, options)


def test_sort_reply_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """A short request cannot have a long value answered again and again."""
    lower_limits(monkeypatch, reply_bytes=100)
    driver = Driver()
    driver.write("rpush k 1 2 3", "set w " + "x" * 40)
    assert driver.read("sort_ro k get w* get #") == [None, b"1", None, b"2", None, b"3"]
    driver.write("set w1 " + "x" * 40, "set w2 " + "y" * 40)
    refused: Reply = Failure("ERR", "SORT found more than 100 bytes; use LIMIT")
    assert driver.run("sort_ro k get w*") == refused
    assert driver.run("sort k get w*") == refused
    assert driver.run("sort k get w* limit 0 1") == [b"x" * 40]
