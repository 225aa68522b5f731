"""Calls on many files take few round trips, and give the results and errors of one call for each file."""

from pathlib import Path
from random import Random

import pytest

import raftkv
from raftkv.fs import FileSystem, draft, layout
from raftkv.fs.layout import CHUNK_BYTES
from tests.fs.conftest import blobs, check_storage, noise
from tests.scale import scaled

FILES = {f"/tree/{number % 7}/{number}": b"%d" % number for number in range(100)}


class OneByOne(FileSystem):
    def _may_combine(self, *_):
        return False


def requests_of(fs, monkeypatch, call):
    """Return the number of reads and writes that `call` sends."""
    sent, store = [], fs._store
    with monkeypatch.context() as patch:
        for name in ("read", "read_anywhere", "write"):
            patch.setattr(store, name, lambda *args, send=getattr(store, name): sent.append(1) or send(*args))  # noqa: B008
        call()
    return len(sent)


def local_files(top):
    return {str(path.relative_to(top)): path.is_dir() or path.read_bytes() for path in top.rglob("*")}


def random_calls(fs, local, seed):
    """Return the outcome of each call, and the trees after it. Few names make files and directories collide."""
    random, outcomes = Random(seed), []

    def paths():
        return ["/" + "/".join(random.choices("abcde", k=random.choice([1, 2, 3, 3, 3, 3]))) for _ in range(6)]

    def data():
        return random.randbytes(random.choice([0, 5, 5, 5, 5, 5, 70_000, CHUNK_BYTES + 1]))

    calls = [
        lambda: fs.pipe({path: data() if random.random() < 0.97 else "text" for path in paths()}),
        lambda: fs.pipe({path: data() for path in paths()}),
        lambda: fs.copy(paths(), paths(), on_error=random.choice(["raise", "ignore", "ignore"])),
        lambda: fs.copy(paths()[0][:2], paths()[0][:4], recursive=True),
        lambda: fs.cat(paths(), on_error=random.choice(["raise", "omit", "return"])),
        lambda: fs.cat(random.choice(["/", "/a", "/*/*", "/a/b/c"]), recursive=random.random() < 0.5, on_error="omit"),
        lambda: fs.get(paths()[0][:2], f"{local}{paths()[0][:2]}", recursive=True),
        lambda: fs.get(paths(), [f"{local}{path}" for path in paths()]),
        lambda: fs.put(f"{local}{paths()[0][:2]}", paths()[0][:4], recursive=True),
        lambda: fs.rm(paths()[0][:2], recursive=True),
    ]
    local.mkdir()
    for _ in range(30):
        try:
            result = random.choice(calls)()
        except (OSError, TypeError) as error:
            result = error
        shown = str(result).replace(str(local), "") if isinstance(result, Exception) else repr(result)
        tree = {name: one.get("checksum") for name, one in fs.find("/", withdirs=True, detail=True).items()}
        outcomes.append((type(result), shown[:300], hash(shown), tree, hash(str(sorted(local_files(local).items())))))
    return outcomes


@pytest.mark.long
@pytest.mark.parametrize("seed", range(scaled(20)))
def test_combined_and_local_requests_give_the_outcomes_of_single_ones(node, client, tmp_path, seed):
    expected = random_calls(OneByOne(client), tmp_path / "single", seed)
    client.execute("FLUSHALL")
    found = random_calls(FileSystem(node if seed % 2 else client), tmp_path / "combined", seed)
    for step, (one, other) in enumerate(zip(found, expected, strict=True)):
        assert one == other, step
    check_storage(client)


def test_many_files_share_their_round_trips(fs, tmp_path, monkeypatch):
    calls = [
        lambda: fs.pipe(FILES),
        lambda: fs.copy("/tree", "/copy", recursive=True),
        lambda: fs.get("/copy", str(tmp_path / "local"), recursive=True),
        lambda: fs.put(str(tmp_path / "local"), "/again", recursive=True),
        lambda: fs.cat([*FILES]),
        lambda: fs.cat("/tree/*/*"),
        lambda: fs.cat("/tree", recursive=True),
    ]
    assert max(requests_of(fs, monkeypatch, call) for call in calls) < 30
    assert fs.cat("/again", recursive=True) == {path.replace("tree", "again"): data for path, data in FILES.items()}


def test_a_batch_delays_neither_other_writers_nor_listings(fs, client, monkeypatch):
    """A wide draft would conflict with every commit, and a new epoch with every listing."""
    commit, were_wide = draft.Draft.commit, []
    monkeypatch.setattr(draft.Draft, "commit", lambda one: (commit(one), were_wide.append(one.wide))[0])
    deep = {f"/{number}/a/b/c/d": b"data" for number in range(40)}
    for files in FILES, FILES, deep, deep:
        fs.pipe(files)
    assert (any(were_wide), client.get(layout.EPOCH)) == (False, None)


def test_the_files_before_a_failed_one_are_written(fs):
    with pytest.raises(NotADirectoryError):
        fs.pipe({"/a": b"1", "/b": b"2", "/a/below": b"3", "/c": b"4"})
    assert fs.cat("/", recursive=True) == {"/a": b"1", "/b": b"2"}


def test_a_corrupt_file_fails_alone(fs, client):
    fs.pipe("/bad", b"1")
    [blob] = blobs(client)
    client.hset(blob, "0", b"x" * 9)
    fs.pipe({"/a": b"2", "/c": b"3"})
    assert fs.cat(["/a", "/bad", "/c"], on_error="omit") == {"/a": b"2", "/c": b"3"}
    with pytest.raises(OSError, match="corrupt"):
        fs.cat(["/a", "/bad"])


def test_a_subclass_sees_each_file(client, tmp_path):
    seen = []

    def noting(name):
        return lambda self, *args, **named: seen.append(name) or getattr(FileSystem, name)(self, *args, **named)

    names = ["pipe_file", "cp_file", "cat_file", "get_file", "put_file"]
    fs = type("Noting", (FileSystem,), {name: noting(name) for name in names})(client)
    local = [str(Path(tmp_path, name)) for name in "ab"]
    fs.pipe({"/a": b"1", "/b": b"2"})
    fs.copy(["/a", "/b"], ["/c", "/d"])
    fs.cat(["/c", "/d"])
    fs.get(["/c", "/d"], local)
    fs.put(local, ["/e", "/f"])
    assert seen == [name for name in names for _ in range(2)]


def test_only_reads_in_sequence_are_fetched_ahead(fs, monkeypatch):
    data, fetched, read = noise(24 * CHUNK_BYTES), [], fs._store.read_anywhere
    fs.pipe("/large", data)
    monkeypatch.setattr(fs._store, "read_anywhere", lambda *args: fetched.append(found := read(*args)) or found)
    with fs.open("/large") as file:
        for chunk in 9, 3, 20:
            file.seek(start := chunk * CHUNK_BYTES + 5)
            assert file.read(10) + file.read(10) == data[start : start + 20]
        assert [*map(len, fetched)] == [1, 1, 1]
        fetched.clear()
        file.seek(0)
        assert b"".join(iter(lambda: file.read(10_000), b"")) == data
    assert (sum(map(len, fetched)), len(fetched) < 8) == (24, True)


def test_an_embedded_node_of_one_member_is_read_without_requests(node, fs, monkeypatch):
    near = FileSystem(node)
    assert not near.exists("/file")
    fs.pipe("/file", b"data")
    monkeypatch.setattr(raftkv.fs.store, "_send", None)
    assert (near.exists("/file"), near.cat("/file")) == (True, b"data")
    monkeypatch.setattr("raftkv.server.clients.local_reads.TransactionReader.is_current", lambda _: False)
    with pytest.raises(TypeError):
        near.exists("/file")
