"""Collections behave like a dictionary of dictionaries within a batch, and deleting one leaves no rows behind."""

from collections.abc import Iterator, Sequence

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.kv.commands.generic import Copy
from raftkv.kv.limits.cost_limits import Budget, TooSlowForLoop
from raftkv.kv.replies import CommandError, Failure
from raftkv.kv.rows.databases import SPACES
from raftkv.kv.rows.encoding import COLLECTIONS_ROW, DELETIONS, ELEMENTS, HASH, SET, STRING
from raftkv.kv.state.keyspace import FEW_ELEMENTS, MAX_INLINE_ELEMENTS, Changes, Keyspace
from raftkv.kv.types.collection import Collection, prefix_end
from raftkv.kv.versions import v1_rules
from raftkv.sim.env.store import ModelView
from tests.kv.driver import Driver, empty_store
from tests.kv.types.filling import fill
from tests.scale import scaled

Model = dict[bytes, bytes | dict[bytes, bytes]]

KEYS = [b"a", b"b", b"c"]
NAMES = [b"%d" % number for number in range(5)]


def take(changes: Changes, key: bytes, names: Sequence[bytes]) -> None:
    """Remove elements from a collection."""
    collection = changes.open(key, HASH)
    for name in names:
        row = collection.hashed(name)
        if changes.row(row) is not None:
            collection.count -= 1
            changes.put_element(collection, row, None)
    changes.save(collection)


def content(keys: Keyspace, collection: Collection) -> dict[bytes, bytes]:
    """The elements of a collection, and that they are told backwards just as well."""
    found = list(keys.elements(collection.prefix, collection.end))
    assert list(keys.elements(collection.prefix, collection.end, backwards=True)) == found[::-1]
    assert found == sorted(found)
    assert len(found) == collection.count
    return {row.removeprefix(collection.prefix)[8:]: value for row, value in found}


def check(keys: Keyspace, model: Model) -> None:
    """The state is that of the model."""
    for key in KEYS:
        expected = model.get(key)
        if isinstance(expected, dict):
            collection = keys.collection(key, HASH)
            assert collection is not None
            assert content(keys, collection) == expected
        else:
            assert keys.string(key) == expected


STEPS = st.lists(
    st.one_of(
        st.tuples(
            st.just("fill"),
            st.sampled_from(KEYS),
            st.dictionaries(st.sampled_from(NAMES), st.binary(max_size=2), min_size=1),
        ),
        st.tuples(st.just("fill many"), st.sampled_from(KEYS), st.integers(FEW_ELEMENTS, FEW_ELEMENTS + 2)),
        st.tuples(st.just("take"), st.sampled_from(KEYS), st.lists(st.sampled_from(NAMES), max_size=5)),
        st.tuples(st.just("set"), st.sampled_from(KEYS), st.binary(max_size=2)),
        st.tuples(st.just("delete"), st.sampled_from(KEYS), st.none()),
        st.tuples(st.just("move"), st.sampled_from(KEYS), st.sampled_from(KEYS)),
        st.tuples(st.just("copy"), st.sampled_from(KEYS), st.sampled_from(KEYS)),
        st.tuples(st.just("clear"), st.just(b""), st.none()),
    ),
    max_size=6,
)


def step(changes: Changes, model: Model, what: str, key: bytes, argument: object) -> None:
    """Do one thing to both. What does not fit the type that is there does nothing."""
    value = model.get(key)
    if what in ("fill", "fill many", "take") and isinstance(value, bytes):
        with pytest.raises(CommandError, match="WRONGTYPE"):
            changes.open(key, HASH)
        return
    match what, argument:
        case "fill", dict():
            fill(changes, key, argument)
            model[key] = {**(value or {}), **argument}  # type: ignore[dict-item]  # a dictionary, see above
        case "fill many", int():
            many = {b"many %d" % number: b"" for number in range(argument)}
            fill(changes, key, many)
            model[key] = {**(value or {}), **many}  # type: ignore[dict-item]
        case "take", list():
            take(changes, key, argument)
            left = {name: one for name, one in (value or {}).items() if name not in argument}  # type: ignore[union-attr]
            model[key] = left
            if not left:
                del model[key]
        case "set", bytes():
            changes.put_string(key, argument)
            model[key] = argument
        case "delete", _:
            before = changes.value(key)
            assert (before is None) == (value is None)
            if before is not None:
                changes.delete(key, before)
                del model[key]
        case "move", bytes():
            before = changes.value(key)
            if before is not None and argument != key:
                changes.move(key, argument, before, changes.value(argument))
                model[argument] = model.pop(key)
        case "copy", bytes():
            before = changes.value(key)
            if before is not None and argument != key:
                Copy(key, argument, True).apply(changes)
                model[argument] = model[key]
        case _:
            changes.clear()
            model.clear()


@pytest.mark.long
@settings(max_examples=scaled(300), deadline=None)
@given(batches=st.lists(st.lists(st.tuples(STEPS, st.booleans()), max_size=3), max_size=4))
def test_batches_do_what_dictionaries_do(batches: list[list[tuple[list[tuple[str, bytes, object]], bool]]]) -> None:
    """Whatever commands do and undo, in one batch and in several, the keys and elements are those of the model; and in the store there is
    no row of an element that is not in a collection."""
    store = empty_store()
    model: Model = {}
    for index, commands in enumerate(batches, 1):
        count = int.from_bytes(store.get(COLLECTIONS_ROW) or b"")
        changes = Changes(store, index, 0, 1, count)
        for steps, fails in commands:
            changes.mark()
            tried = {key: dict(value) if isinstance(value, dict) else value for key, value in model.items()}
            for what, key, argument in steps:
                step(changes, tried, what, key, argument)
            check(changes, tried)
            if fails:
                changes.rollback()
            else:
                model = tried
            check(changes, model)
        store.write(changes.rows, changes.ranges)
        check(Keyspace(store, 0), model)
        made = [value for value in model.values() if isinstance(value, dict)]
        assert store.count(b"e", b"f") == sum(map(len, made))
        assert int.from_bytes(store.get(COLLECTIONS_ROW) or b"") == changes.collections == len(made)


def test_elements_deleted_by_a_failed_command_are_restored() -> None:
    """Also when it has gone through the elements itself, which forgets the names of rows that are gone."""
    changes = Changes(empty_store(), 1, 0, 1)
    names = {b"%d" % number: b"" for number in range(1000)}
    fill(changes, b"a", names)
    collection = changes.open(b"a", HASH)
    assert content(changes, collection) == names
    changes.mark()
    take(changes, b"a", [*names][1:])
    assert content(changes, changes.open(b"a", HASH)) == {b"0": b""}
    changes.rollback()
    assert content(changes, changes.open(b"a", HASH)) == names


def test_a_walk_passes_over_few_rows_that_are_gone() -> None:
    """However many were put and deleted before it in the same entry: else many pops in one take the square of their number."""
    changes = Changes(empty_store(), 1, 0, 1)
    names = [b"%d" % number for number in range(1000)]
    fill(changes, b"a", dict.fromkeys(names, b""))
    collection = changes.open(b"a", HASH)
    assert len(list(changes.elements(collection.prefix, collection.end))) == 1000
    take(changes, b"a", names[1:])
    assert len(list(changes.elements(collection.prefix, collection.end))) == 1
    assert (
        len(list(changes._pending_keys.between(changes.rows, collection.prefix, collection.prefix, collection.end)))
        == 1
    )


@pytest.mark.parametrize("count", [1, FEW_ELEMENTS + 1])
def test_replacing_an_expired_collection_removes_its_elements(count: int) -> None:
    """A collection that has expired and is still in the store leaves nothing behind when a string, or another collection, comes in its
    place."""
    for again in (STRING, HASH):
        store = empty_store()
        changes = Changes(store, 1, 0, 1)
        fill(changes, b"a", {b"%d" % number: b"" for number in range(count)})
        before = changes.value(b"a")
        assert before is not None
        changes.put(b"a", before.type, before.data, 10, before)
        store.write(changes.rows, changes.ranges)
        changes = Changes(store, 2, 11, 1, 1)
        assert changes.collection(b"a", HASH) is None
        if again == HASH:
            fill(changes, b"a", {b"new": b"1"})
        else:
            changes.put_string(b"a", b"")
        store.write(changes.rows, changes.ranges)
        assert store.count(b"e", b"f") == changes.collections == (again == HASH)


def test_the_revision_of_a_key_is_another_one_after_every_change() -> None:
    """Also when the key is gone again, so that a transaction that watches it notices."""
    store = empty_store()
    seen = [Keyspace(store, 0).revision(b"a")]

    def change(index: int, work: str) -> None:
        changes = Changes(store, index, 0, 1, int.from_bytes(store.get(COLLECTIONS_ROW) or b""))
        step(
            changes,
            {b"a": {b"1": b""}} if work == "take" else {b"a": b""},
            work,
            b"a",
            [b"1"] if work == "take" else b"x",
        )
        store.write(changes.rows, changes.ranges)
        seen.append(Keyspace(store, 0).revision(b"a"))

    change(1, "set")
    change(2, "delete")
    changes = Changes(store, 3, 0, 1)
    fill(changes, b"a", {b"1": b""})
    store.write(changes.rows, changes.ranges)
    seen.append(Keyspace(store, 0).revision(b"a"))
    change(4, "take")
    assert Keyspace(store, 0).value(b"a") is None
    assert seen == [-1, 1, -3, 3, -5]
    assert [name for name, _ in store.scan(DELETIONS, b"e")] == [SPACES[0].deletion_key(b"a")]


def test_types_are_distinguished() -> None:
    """A set is no hash."""
    changes = Changes(empty_store(), 1, 0, 1)
    fill(changes, b"a", {b"1": b""}, SET)
    with pytest.raises(CommandError, match="WRONGTYPE"):
        changes.open(b"a", HASH)
    with pytest.raises(CommandError, match="WRONGTYPE"):
        changes.string(b"a")


def test_a_read_of_many_elements_is_for_another_thread() -> None:
    """One turn of the event loop visits a bounded number of elements."""
    store = empty_store()
    changes = Changes(store, 1, 0, 1)
    fill(changes, b"a", {b"%d" % number: b"" for number in range(MAX_INLINE_ELEMENTS + 1)})
    store.write(changes.rows, changes.ranges)
    keys = Keyspace(store, 0, visits=MAX_INLINE_ELEMENTS)
    collection = keys.collection(b"a", HASH)
    assert collection is not None
    found = keys.elements(collection.prefix, collection.end)
    for _ in range(MAX_INLINE_ELEMENTS):
        next(found)
    with pytest.raises(TooSlowForLoop):
        next(found)


def check_long_elements_are_left_alone(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Go through a long element in twenty commands of one entry, of which the first few take all steps that there are."""
    long = 1 << 20
    monkeypatch.setattr(v1_rules, "MAX_STEPS", 3 * (long >> 9))
    driver = Driver(version=1)
    driver.write([b"rpush", b"l", b"x" * long], [b"xadd", b"s", b"1-1", b"f", b"x" * long])
    read: list[bytes] = []
    scan = ModelView.scan

    def counted(
        self: ModelView, start: bytes, end: bytes, *, limit: int | None = None, backwards: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        for name, row in scan(self, start, end, limit=limit, backwards=backwards):
            read.append(name)
            yield name, row

    def counted_get(name: bytes, get=driver.store.get) -> bytes | None:
        row = get(name)
        if row is not None and len(row) >= long:
            read.append(name)
        return row

    with monkeypatch.context() as patch:
        patch.setattr(ModelView, "scan", counted)
        patch.setattr(driver.store, "get", counted_get)
        replies = driver.write(*[text] * 20)
    refused = replies[-1]
    assert isinstance(refused, Failure)
    assert "would visit too many elements" in refused.message
    assert 1 <= sum(name.startswith(ELEMENTS) for name in read) <= 8


GOING_THROUGH = (
    "sort l by no",
    "linsert l before a b",
    "lrem l 0 a",
    "xread block 1 streams s 0",
    "xtrim s minid 1-1",
    "copy l m replace",
)


@pytest.mark.parametrize("text", GOING_THROUGH)
def test_when_no_step_is_left_no_long_element_is_read(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """An element is read before its length is known; but not when the commands before have taken too many steps as it is."""
    check_long_elements_are_left_alone(monkeypatch, text)


@pytest.mark.parametrize("text", GOING_THROUGH)
def test_elements_that_are_read_to_be_refused_are_noticed(monkeypatch: pytest.MonkeyPatch, text: str) -> None:
    """Where each command reads one before it is refused, the check above fails."""
    step = Budget.step
    monkeypatch.setattr(Budget, "step", lambda self, steps: step(self, steps) if steps else None)
    monkeypatch.setattr(Budget, "expect", lambda self, steps: None)
    with pytest.raises(AssertionError):
        check_long_elements_are_left_alone(monkeypatch, text)


@pytest.mark.long
@given(prefix=st.binary(max_size=3))
def test_prefix_successor_follows_every_key_with_the_prefix(prefix: bytes) -> None:
    """And nothing else is between them."""
    prefix = b"e" + prefix
    assert prefix + b"\xff" * 9 < prefix_end(prefix)
    assert prefix_end(prefix)[:-1] == prefix[: len(prefix_end(prefix)) - 1]
