"""Hash field TTLs: the Redis 7.4 commands checked against a simple model, and the rows that they leave in the store."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.kv.apply.expiry import MAX_PER_BATCH
from raftkv.kv.commands.hashes import LATEST_MS, MAX_EXPIRY_FIELDS
from raftkv.kv.commands.table import parse_request
from raftkv.kv.replies import OK, CommandError, Failure, Reply
from raftkv.kv.rows.encoding import ELEMENTS, FIELD_EXPIRIES
from raftkv.kv.types.collection import PREFIX_BYTES
from tests.kv.driver import START_MS, Driver, arguments, rows_of
from tests.scale import scaled


def traces(driver: Driver) -> list[bytes]:
    """The rows that say when fields are due."""
    ordinal_at = PREFIX_BYTES - 4
    return [
        name
        for name, _ in rows_of(driver.store)
        if name.startswith(FIELD_EXPIRIES) or (name.startswith(ELEMENTS) and name[ordinal_at] & 0x80)
    ]


def test_a_field_expires_when_the_clock_has_passed_its_time() -> None:
    """As a key does: it is there in the millisecond in which it is due, and gone in the next. With the last one goes the hash."""
    driver = Driver()
    assert driver.write("hset h a 1 b 2", "hpexpire h 100 fields 3 a b x") == [2, [1, 1, -2]]
    assert driver.machine.next_expiry_ms == START_MS + 101
    driver.pass_ms(100)
    assert [driver.read(request) for request in ("hget h a", "hpttl h fields 1 a", "httl h fields 1 a")] == [
        b"1",
        [0],
        [0],
    ]
    assert driver.write("hset h c 3") == [1]
    driver.pass_ms(1)
    assert [driver.read(request) for request in ("hgetall h", "hlen h", "hpttl h fields 2 a c")] == [
        {b"c": b"3"},
        1,
        [-2, -1],
    ]
    driver.write("hpexpire h 1 fields 1 c")
    driver.pass_ms(2)
    assert driver.read("exists h") == 0
    assert driver.machine.next_expiry_ms is None
    assert not traces(driver)


def test_an_expired_field_is_missing_when_named() -> None:
    """Of many that are due together some are deleted later; what is written to one of those is not, and the command begins with nothing."""
    driver = Driver()
    names = " ".join(f"f{number}" for number in range(3 * MAX_PER_BATCH))
    driver.write("hset h " + names.replace(" ", " 1 ") + " 1", f"hpexpire h 100 fields {3 * MAX_PER_BATCH} {names}")
    driver.now_ms += 101
    last = [f"f{3 * MAX_PER_BATCH - number}" for number in range(1, 8)]
    replies = driver.write(
        f"hincrby h {last[0]} 5", f"hincrbyfloat h {last[1]} 1.5", f"hset h {last[2]} new", f"hsetnx h {last[3]} new",
        f"hpersist h fields 1 {last[4]}", f"hpexpire h 500 fields 1 {last[5]}",
    )  # fmt: skip
    assert replies == [5, b"1.5", 1, 1, [-2], [-2]]
    assert driver.machine.has_overdue  # or this has shown nothing
    assert [driver.read(f"hget h {name}") for name in last] == [b"5", b"1.5", b"new", b"new", None, None, None]
    assert driver.read(f"hmget h {last[0]} {last[6]}") == [b"5", None]
    assert driver.read(f"httl h fields 2 {last[0]} {last[6]}") == [-1, -2]
    for _ in range(4):
        driver.pass_ms(1)
    assert driver.read("hlen h") == 4
    assert not traces(driver)


def test_times_are_reported_as_by_redis() -> None:
    """Seconds are rounded up; a field without an expiry is -1, and one that is not there -2, also of a hash that is not there."""
    driver = Driver()
    driver.write("hset h a 1 b 2", "hexpire h 10 fields 1 a")
    driver.pass_ms(1)
    due_s = START_MS // 1000 + 10
    assert driver.read("httl h fields 3 a b x") == [10, -1, -2]
    assert driver.read("hpttl h fields 1 a") == [9_999]
    assert driver.read("hexpiretime h fields 2 a b") == [due_s, -1]
    assert driver.read("hpexpiretime h fields 1 a") == [due_s * 1000]
    assert driver.read("httl nothing fields 1 a") == [-2]
    assert driver.write("hpersist h fields 3 a b x", "hpersist nothing fields 1 a") == [[1, -1, -2], [-2]]
    assert traces(driver) == [traces(driver)[0]]  # the index is corrected when that time has come
    driver.pass_ms(20_000)
    assert (driver.read("hlen h"), traces(driver)) == (2, [])


def test_conditions_are_those_of_expire() -> None:
    """A field that lives for ever counts as one that is due after all others."""
    driver = Driver()
    driver.write("hset h a 1 b 2", "hpexpire h 100 fields 1 a")
    assert driver.write(
        "hpexpire h 100 nx fields 2 a b", "hpexpire h 90 gt fields 1 a", "hpexpire h 90 lt fields 1 a", "hpexpire h 200 xx fields 1 a",
        "hpersist h fields 1 b", "hpexpire h 1 gt fields 1 b", "hpexpire h 1 xx fields 1 b", "hpexpire h 1 lt fields 1 b",
    ) == [[0, 1], [0], [1], [1], [1], [0], [0], [1]]  # fmt: skip


def test_a_time_that_is_over_deletes() -> None:
    """Which the answer says; a field that is named twice is gone the second time."""
    driver = Driver()
    driver.write("hset h a 1 b 2 c 3")
    assert driver.write("hexpire h 0 fields 2 a a", "hexpireat h 1000 fields 2 b x") == [[2, -2], [2, -2]]
    assert driver.read("hkeys h") == [b"c"]
    assert driver.write("hpexpireat h 5 fields 1 c") == [[2]]
    assert driver.read("exists h") == 0


@pytest.mark.parametrize(
    ("request_line", "message"),
    [
        ("hexpire h -1 fields 1 a", "invalid expire time, must be >= 0"),
        ("hexpire h 9223372036854775807 fields 1 a", "invalid expire time in 'hexpire' command"),
        ("hexpire h 1 maybe fields 1 a", "Mandatory argument FIELDS is missing or not at the right position"),
        ("hexpire h 1 nx fields 1", "Mandatory argument FIELDS is missing or not at the right position"),
        ("hexpire h 1 fields 0 a", "Parameter `numFields` should be greater than 0"),
        ("hexpire h 1 fields x a b", "Parameter `numFields` should be greater than 0"),
        ("hexpire h 1 fields 2 a", "The `numfields` parameter must match the number of arguments"),
        ("httl h fields 0 a", "Number of fields must be a positive integer"),
        ("hpersist h fields 0 a", "Number of fields must be a positive integer"),
        # Of two mistakes the first in this order is told: the time, the condition or FIELDS, the number, the fields.
        ("hexpire h x maybe 0 a", "value is not an integer or out of range"),
        ("hexpire h -1 maybe 0 a", "invalid expire time, must be >= 0"),
        ("hexpire h 70368744178 maybe 0 a", "invalid expire time in 'hexpire' command"),
        ("hpexpireat h 70368744177664 fields 0 a", "invalid expire time in 'hpexpireat' command"),
        ("hexpire h 1 nx xx fields 0 a", "Mandatory argument FIELDS is missing or not at the right position"),
        ("hexpire h 70368744178 fields 1 a", "invalid expire time in 'hexpire' command"),
        ("hpexpireat h 70368744177664 fields 1 a", "invalid expire time in 'hpexpireat' command"),
        ("httl h fields 2 a", "The `numfields` parameter must match the number of arguments"),
        ("hpersist h field 1 a", "Mandatory argument FIELDS is missing or not at the right position"),
    ],
)
def test_errors_use_the_wording_of_redis(request_line: str, message: str) -> None:
    """Before anything is written to the log."""
    with pytest.raises(CommandError) as error:
        parse_request(arguments(request_line))
    assert error.value.failure.message == message


@pytest.mark.parametrize(("name", "ms"), [("hexpire", 1000), ("hpexpire", 1)])
def test_no_field_is_due_later_than_in_redis(name: str, ms: int) -> None:
    """Whether a time from now is too long is known only when it is applied; the command is named as it was asked for."""
    driver = Driver()
    driver.write("hset h a 1")
    longest = (LATEST_MS - driver.now_ms) // ms
    assert driver.write(f"{name} h {longest} fields 1 a") == [[1]]
    assert driver.write(f"{name} h {longest + 1000} fields 1 a") == [
        Failure("ERR", f"invalid expire time in '{name}' command")
    ]


@pytest.mark.exhaustive
def test_as_many_fields_as_may_be_named_are_changed() -> None:
    """More are refused before anything is done."""
    driver = Driver()
    fields = [b"%d" % number for number in range(MAX_EXPIRY_FIELDS + 1)]
    driver.write([b"hset", b"h", *[part for field in fields for part in (field, b"v")]])
    for request in ([b"hexpire", b"h", b"9", b"fields"], [b"hpersist", b"h", b"fields"]):
        assert driver.write([*request, b"%d" % MAX_EXPIRY_FIELDS, *fields[:-1]]) == [[1] * MAX_EXPIRY_FIELDS]
        with pytest.raises(CommandError, match="at most 250000 fields"):
            parse_request([*request, b"%d" % len(fields), *fields])


@pytest.mark.long
def test_long_values_do_not_keep_fields_from_expiring() -> None:
    """It matters only whether a field is there."""
    driver = Driver()
    for field in range(300):
        driver.write([b"hset", b"h", b"%d" % field, bytes(200_000)])
    fields = " ".join(map(str, range(300)))
    assert driver.write(f"hexpire h 9 fields 300 {fields}", f"hpersist h fields 300 {fields}") == [[1] * 300] * 2


def test_many_fields_that_are_due_go_in_steps() -> None:
    """No entry deletes more than so many fields, of one hash or of many."""
    driver = Driver()
    many = MAX_PER_BATCH + 50
    names = " ".join(f"f{n}" for n in range(many))
    driver.write("hset h stays 1 " + " ".join(f"f{n} v" for n in range(many)), f"hpexpire h 1 fields {many} {names}")
    driver.write(*[f"hset h{n} f v" for n in range(many)], *[f"hpexpire h{n} 2 fields 1 f" for n in range(many)])
    driver.now_ms += 10
    left = []
    while driver.machine.next_expiry_ms is not None and driver.machine.next_expiry_ms <= driver.now_ms:
        before = len(traces(driver))
        driver.groups()
        left.append(before - len(traces(driver)))
    assert max(left) <= 3 * MAX_PER_BATCH
    assert (driver.read("hgetall h"), driver.read("dbsize"), traces(driver)) == ({b"stays": b"1"}, 1, [])


def test_field_expiry_of_an_expired_hash_spares_its_replacement() -> None:
    """A hash is made where another one has expired whose rows are still there, and a field of it is due when one of the old was."""
    driver = Driver()
    driver.write(
        *[f"set k{n} v px 1" for n in range(MAX_PER_BATCH)],
        "hset old f 1",
        "hpexpire old 100 fields 1 f",
        "pexpire old 2",
    )
    driver.write("hset source f 2", "hpexpire source 100 fields 1 f")
    driver.now_ms += 3
    driver.write("copy source old replace")
    driver.pass_ms(98)
    driver.pass_ms(1)
    assert driver.read("exists old source") == 0
    assert (traces(driver), driver.machine.next_expiry_ms) == ([], None)


def test_many_names_of_one_long_field_are_one_look() -> None:
    """Reads and writes count what they read, and read nothing twice."""
    driver = Driver()
    driver.write([b"hset", b"h", b"f", bytes(1 << 20)])
    many = [b"f"] * 1000
    for name, extra in ((b"httl", ()), (b"hpersist", ()), (b"hexpire", (b"9",))):
        before = driver.machine.read_bytes
        assert driver.run([name, b"h", *extra, b"fields", b"1000", *many]) == [1 if extra else -1] * 1000
        assert driver.machine.read_bytes - before < 3 << 20


KEYS = st.sampled_from(["g", "h"])
FIELDS = st.sampled_from(["a", "b", "c"])
MS = st.sampled_from([0, 1, 2, 5, 60])
WRITES = st.one_of(
    st.tuples(st.just("hset"), KEYS, FIELDS),
    st.tuples(st.just("hincrby"), KEYS, FIELDS),
    st.tuples(st.just("hdel"), KEYS, FIELDS),
    st.tuples(st.just("hpexpire"), KEYS, FIELDS, MS),
    st.tuples(st.just("hpersist"), KEYS, FIELDS),
    st.tuples(st.just("rename"), KEYS, KEYS),
    st.tuples(st.just("copy"), KEYS, KEYS),
    st.tuples(st.just("del"), KEYS),
    st.tuples(st.just("set"), KEYS),
    st.tuples(st.just("pexpire"), KEYS, MS),
    st.tuples(st.just("flushall")),
)


class Expected:
    """Hashes as dicts of fields with their times, 0 for ever; a string is None. No key is there without a field."""

    def __init__(self) -> None:
        self.now_ms = START_MS
        self.keys: dict[str, dict[str, int] | None] = {}
        self.due: dict[str, int] = {}

    def pass_ms(self, ms: int) -> None:
        self.now_ms += ms
        for key in [key for key, due_ms in self.due.items() if 0 < due_ms < self.now_ms]:
            self.drop(key)
        for key, fields in list(self.keys.items()):
            if fields is not None:
                self.put(key, {field: due_ms for field, due_ms in fields.items() if not 0 < due_ms < self.now_ms})

    def drop(self, key: str) -> int:
        self.due.pop(key, None)
        return self.keys.pop(key, self) is not self

    def put(self, key: str, fields: dict[str, int]) -> None:
        self.keys[key] = fields
        if not fields:
            self.drop(key)

    def write(self, name: str, key: str = "", field: str = "", ms: int = 0) -> Reply:
        """What a write of a hash that is no string answers; its effect happens."""
        fields = dict(self.keys.get(key) or {})
        found = field in fields
        match name:
            case "hset" | "hincrby":
                self.put(key, {**fields, field: fields.get(field, 0) if name == "hincrby" else 0})
                return int(not found) if name == "hset" else None
            case "hdel" | "hpexpire" if name == "hdel" or (found and not ms):
                fields.pop(field, None)
                self.put(key, fields)
                return int(found) if name == "hdel" else [2]
            case "hpexpire":
                self.put(key, {**fields, field: self.now_ms + ms} if found else fields)
                return [1 if found else -2]
            case _:
                self.put(key, {**fields, field: 0} if found else fields)
                return [(1 if fields[field] else -1) if found else -2]

    def move(self, name: str, key: str, to: str) -> None:
        """RENAME and COPY … REPLACE of a key that is there to another one."""
        fields, due_ms = self.keys[key], self.due.get(key, 0)
        if name == "rename":
            self.drop(key)
        self.keys[to] = None if fields is None else dict(fields)
        self.due[to] = due_ms


def do(model: Expected, write: tuple[object, ...]) -> tuple[str, Reply]:
    """Do one write on the model; the request that it is, and what must be answered."""
    match write:
        case ("rename" | "copy" as name, str(key), str(to)):
            if key not in model.keys or key == to:
                return "", None
            model.move(name, key, to)
            return (f"rename {key} {to}", OK) if name == "rename" else (f"copy {key} {to} replace", 1)
        case ("del", str(key)):
            return f"del {key}", int(model.drop(key))
        case ("set", str(key)):
            model.drop(key)
            model.keys[key] = None
            return f"set {key} v", OK
        case ("pexpire", str(key), int(ms)):
            there = key in model.keys
            if there:
                model.due[key] = model.now_ms + ms
                if not ms:
                    model.drop(key)
            return f"pexpire {key} {ms}", int(there)
        case ("flushall",):
            model.keys.clear()
            model.due.clear()
            return "flushall", OK
        case (str(name), str(key), str(field), *rest) if model.keys.get(key, {}) is not None:
            ms = rest[0] if rest and isinstance(rest[0], int) else 0
            counted = f"{ms} fields 1 {field}" if rest else f"fields 1 {field}"
            reply = model.write(name, key, field, ms)
            return f"{name} {key} " + {"hset": f"{field} 1", "hincrby": f"{field} 1", "hdel": field}.get(
                name, counted
            ), reply
        case _:
            return "", None


@pytest.mark.long
@settings(max_examples=scaled(300), deadline=None)
@given(entries=st.lists(st.tuples(MS, st.lists(WRITES, max_size=6)), max_size=12))
def test_a_hash_is_a_dictionary_whose_fields_have_clocks(entries: list[tuple[int, list[tuple[object, ...]]]]) -> None:
    """After any writes under any stamps every field and its time are those of the model, and when all time has passed nothing is left that
    says when a field is due."""
    driver, model = Driver(), Expected()
    for ms, writes in entries:
        driver.now_ms += ms
        model.pass_ms(ms)
        expected = [(request, reply) for request, reply in (do(model, write) for write in writes) if request]
        replies = driver.write(*[request for request, _ in expected]) if expected else driver.groups() and []
        assert replies == [
            reply if known is None else known for reply, (_, known) in zip(replies, expected, strict=True)
        ]
        for key in ("g", "h"):
            fields = model.keys.get(key, {})
            assert driver.read(f"exists {key}") == (key in model.keys)
            if fields is not None:
                found = driver.read(f"hkeys {key}")
                assert isinstance(found, list)
                assert {field.decode() for field in found if isinstance(field, bytes)} == set(fields)
                told = driver.read(f"hpexpiretime {key} fields 3 a b c")
                assert told == [-2 if field not in fields else fields[field] or -1 for field in "abc"]
    driver.pass_ms(10**6)
    assert traces(driver) == []
    driver.write("del g h")
    assert not [name for name, _ in rows_of(driver.store) if name.startswith(ELEMENTS)]
