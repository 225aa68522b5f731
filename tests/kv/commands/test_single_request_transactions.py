"""RAFTKV.REVISIONS and RAFTKV.EXEC: a single-request transaction is safe to retry on any node."""

import pytest

from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import NO_ARRAY, OK, CommandError, Failure, Reply
from raftkv.kv.state.keyspace import Changes
from raftkv.kv.versions import v1_rules
from tests.kv.commands.client_session import ID, once, opened
from tests.kv.driver import Driver, arguments

Watches = list[tuple[str, int]]


def execute(*commands: str, watches: Watches | None = None) -> str:
    """The request for a transaction."""
    pairs = watches or []
    parts = [str(len(pairs)), *(f"{key} {revision}" for key, revision in pairs)]
    return " ".join(["RAFTKV.EXEC", *parts, *(f"{len(command.split())} {command}" for command in commands)])


def revisions(driver: Driver, *keys: str) -> Watches:
    """What the keys have now."""
    read = driver.read("raftkv.revisions " + " ".join(keys))
    assert isinstance(read, list)
    return [(key, revision) for key, revision in zip(keys, read, strict=True) if isinstance(revision, int)]


def test_commands_are_executed_together() -> None:
    """Reads and writes, with their replies in order; one that fails does not undo the others."""
    driver = Driver()
    assert driver.write(execute("set a x", "get a", "incr a", "incr n", "blpop none 0")) == [
        [OK, b"x", Failure("ERR", "value is not an integer or out of range"), 1, NO_ARRAY]
    ]
    assert driver.write(execute()) == [[]]


@pytest.mark.parametrize(
    "meanwhile", [["set a 2"], ["del a"], ["set none 1"], ["set none 1", "del none"], ["flushall"]]
)
def test_nothing_happens_when_a_revision_is_another(meanwhile: list[str]) -> None:
    """A key that was changed, came, came and went, or was deleted is as it is for WATCH; and nothing stands in the way if none was."""
    driver = Driver()
    driver.write("set a 1")
    watches = revisions(driver, "a", "none")
    assert driver.write(execute("incr n", watches=watches)) == [[1]]
    driver.write(*meanwhile)
    assert driver.write(execute("incr n", watches=watches)) == [NO_ARRAY]
    assert driver.write(execute("incr m", watches=revisions(driver, "a", "none"))) == [[1]]


def test_in_a_session_it_has_one_effect_and_one_reply() -> None:
    """Asked again it is answered what it was answered, also that nothing happened; the revisions are still those of the first time."""
    driver = opened()
    driver.write("set a 1")
    watches = revisions(driver, "a")
    first = execute("incr a", watches=watches)
    assert driver.write(once(1, first), once(1, first)) == [[2], [2]]
    assert driver.write(once(2, first), "del n", once(2, first), once(1, first)) == [NO_ARRAY, 0, NO_ARRAY, [2]]
    assert driver.read("get a") == b"2"


def test_a_large_reply_that_is_not_stored_is_reported_as_lost() -> None:
    """It happened, once; what it was answered is not known any more."""
    driver = opened()
    driver.write([b"set", b"big", b"x" * (1 << 20)])
    [first] = driver.write(once(1, execute("incr n", "get big")))
    assert isinstance(first, list)
    assert driver.write(once(1, execute("incr n", "get big"))) == [
        Failure("FORGOTTEN", "this command was applied before; its reply is no longer kept")
    ]
    assert driver.read("get n") == b"1"


def test_each_command_draws_its_own_random_numbers() -> None:
    """Also inside of a session, and inside of a transaction in it."""
    numbers = iter(range(1, 100))
    for request in (execute("spop s", "spop s"), once(1, "spop s"), once(1, execute("spop s"))):
        before = next(numbers)
        assert parse_request(arguments(request), lambda: next(numbers)) != parse_request(
            arguments(request), lambda: next(numbers)
        )
        assert next(numbers) > before + 2


PAGES: list[tuple[str, str]] = [
    ("nonsense", "unknown command 'nonsense', with args beginning with: "),
    ("incr", "wrong number of arguments for 'incr' command"),
    ("expire k soon", "value is not an integer or out of range"),
    ("ping", "PING is not allowed inside RAFTKV.EXEC"),
    ("multi", "MULTI is not allowed inside RAFTKV.EXEC"),
    (f"raftkv.session {ID}", "RAFTKV.SESSION is not allowed inside RAFTKV.EXEC"),
    (once(1, "incr n"), "RAFTKV.ONCE is not allowed inside RAFTKV.EXEC"),
    (execute("incr n"), "RAFTKV.EXEC is not allowed inside RAFTKV.EXEC"),
    ("raftkv.import 0", "RAFTKV.IMPORT is not allowed inside RAFTKV.EXEC"),
    ("raftkv.revisions k", "RAFTKV.REVISIONS is not allowed inside RAFTKV.EXEC"),
    pytest.param("set " + "k" * 1_048_577 + " 1", "key is longer than 1048576 bytes", id="long key"),
]


@pytest.mark.parametrize(("wrong", "message"), PAGES)
def test_nothing_happens_when_one_command_cannot_be_understood(wrong: str, message: str) -> None:
    """Its error is the reply; in a session the number is used up, so that those after it leave no gap."""
    driver = opened()
    assert driver.run(execute("incr n", wrong)) == Failure("ERR", message)
    replies: list[Reply] = driver.write(once(1, execute("incr n", wrong)), once(2, "incr m"))
    assert replies == [Failure("ERR", message), 1]
    assert driver.read("get n") is None


@pytest.mark.parametrize(
    "arguments_text",
    [
        "x",
        "-1",
        "1 a",
        "1 a b",
        "0 3 incr n",
        "0 0",
        "0 x incr n",
        "0 1",
        "9223372036854775807",
        "1 a 9223372036854775808",
        "0 -1 incr n",
    ],
)
def test_a_request_of_another_form_is_an_error(arguments_text: str) -> None:
    """Counts that do not add up, and revisions that are none."""
    with pytest.raises(CommandError, match="syntax error, expected"):
        parse_request(arguments(f"RAFTKV.EXEC {arguments_text}"))


def test_a_watched_key_is_as_short_as_any() -> None:
    """Keys are bounded, those that are only watched too."""
    for request in (execute(watches=[("k" * 1_048_577, 0)]), "raftkv.revisions " + "k" * 1_048_577):
        with pytest.raises(CommandError, match="key is longer"):
            parse_request(arguments(request))


def check_watched_values_are_read_a_bounded_number_of_times(monkeypatch: pytest.MonkeyPatch) -> None:
    """Watch a long value a hundred times in one transaction, and in six of one entry; and read its revision again and again."""
    long = 1 << 20
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 3 * (long >> 12))
    driver = Driver(version=1)
    driver.write([b"set", b"a", b"x" * long])
    before = driver.machine.read_bytes
    [(_, revision), *_] = revisions(driver, *["a"] * 100)
    assert long <= driver.machine.read_bytes - before < 3 * long  # once as bytes, and once as visits
    assert driver.write(execute("incr n", watches=[("a", revision)] * 100)) == [[1]]
    replies = driver.write(*[execute("incr n", watches=[("a", revision)])] * 6)
    assert replies[:4] == [[2], [3], [4], [5]]
    assert all(
        isinstance(reply, Failure) and "would read too much of long values" in reply.message for reply in replies[4:]
    )
    assert driver.write(execute("incr n", watches=[("a", revision)])) == [[6]]


def test_watched_values_are_read_a_bounded_number_of_times(monkeypatch: pytest.MonkeyPatch) -> None:
    """A revision stands in front of a value that is read whole, so it counts; those beyond are refused, and nothing of them is done."""
    check_watched_values_are_read_a_bounded_number_of_times(monkeypatch)


def test_watched_values_that_do_not_count_are_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where they cost nothing, the check above fails."""
    monkeypatch.setattr(Changes, "long_row", Changes.row)
    with pytest.raises(AssertionError):
        check_watched_values_are_read_a_bounded_number_of_times(monkeypatch)
