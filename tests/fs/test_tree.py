"""Names, directories, renames and checkpoints."""

import errno

import pytest

import raftkv
from tests.fs.conftest import blobs, check_storage

NAMES = [
    "ü 東京 🙂",
    "a[1].txt",
    "*",
    "what?",
    "a\nb",
    "nul\0",
    "\udcff",
    "%2F",
    " ",
    "a:b",
    "a\\b",
    "#",
    "e\u0301",
    "é",
]


def test_any_name_works(fs, client):
    """Even one that looks like a pattern means only itself."""
    for name in NAMES:
        fs.pipe(f"/{name}/{name}", ascii(name).encode())
    assert fs.ls("/", detail=False) == sorted(f"/{name}" for name in NAMES)
    for name in NAMES:
        fs.checkpoint(f"/{name}", name)
        fs.copy(f"/{name}/{name}", "/copy")
        fs.mv(f"/{name}/{name}", f"/{name}/moved")
        fs.rm(f"/{name}", recursive=True)
        assert fs.checkpoints(f"/{name}") == [name]
        assert fs.cat(f"/{name}/{name}", checkpoint=name) == fs.cat("/copy") == ascii(name).encode()
    assert fs.find("/") == ["/copy"]


@pytest.mark.parametrize(
    ("call", "code"),
    [
        (lambda fs: fs.pipe("/d", b""), errno.EISDIR),
        (lambda fs: fs.open("/d/f/g/h", "wb"), errno.ENOTDIR),
        (lambda fs: fs.makedirs("/d/f", exist_ok=True), errno.EEXIST),
        (lambda fs: fs.mkdir("/x/y", create_parents=False), errno.ENOENT),
        (lambda fs: fs.cat("/d"), errno.EISDIR),
        (lambda fs: fs.rm("/d"), errno.EISDIR),
        (lambda fs: fs.rm(["/d/f", "/x"]), errno.ENOENT),
        (lambda fs: fs.rmdir("/d"), errno.ENOTEMPTY),
        (lambda fs: fs.mv("/d", "/d/e"), errno.EINVAL),
        (lambda fs: fs.mv("/", "/x"), errno.EINVAL),
        (lambda fs: fs.pipe("/" + "x" * 4096, b""), errno.ENAMETOOLONG),
        (lambda fs: fs.checkpoint("/d", "v1"), errno.EEXIST),
        (lambda fs: fs.checkpoint("/x", "v1"), errno.ENOENT),
        (lambda fs: fs.restore("/d", "v2"), errno.ENOENT),
        (lambda fs: fs.at("v1").rm("/d/f"), errno.EROFS),
        (lambda fs: fs.open("/d/f", "wb", checkpoint="v1"), errno.EROFS),
    ],
)
def test_impossible_changes_are_refused(fs, call, code):
    """They raise what a local file system would, and change nothing."""
    fs.pipe("/d/f", b"data")
    fs.checkpoint("/d", "v1")
    with pytest.raises(OSError, match="Errno") as caught:
        call(fs)
    assert caught.value.errno == code
    assert fs.find("/", withdirs=True) == ["/", "/d", "/d/f"]


@pytest.mark.long
def test_a_checkpoint_shares_content_and_never_changes(fs, client, tmp_path):
    """It can be read in every way, restored repeatedly, and deleted."""
    first = {"/m/a": b"1", "/m/sub/b": b"2"}
    fs.pipe(first)
    fs.mkdir("/m/empty")
    stored, before = blobs(client), fs.find("/m", withdirs=True, detail=True)
    fs.checkpoint("/m", "v1")
    assert blobs(client) == stored
    for _ in range(2):
        fs.rm("/m/sub", recursive=True)
        fs.pipe({"/m/a": b"changed", "/m/sub": b"now a file", "/m/new": b"3"})
        assert fs.cat("/m", recursive=True, checkpoint="v1") == first
        assert fs.at("v1").glob("/m/**/b") == fs.ls("/m/sub", detail=False, checkpoint="v1") == ["/m/sub/b"]
        fs.restore("/m", "v1")
        assert fs.find("/m", withdirs=True, detail=True) == before
    fs.pipe({"/m/a": b"changed", "/m/new": b"3"})
    fs.restore("/m/a", "v1")
    with pytest.raises(FileNotFoundError):
        fs.restore("/m/new", "v1")
    assert fs.cat("/m", recursive=True) == first | {"/m/new": b"3"}
    fs.checkpoint("/m", "a later one")
    fs.rm("/m", recursive=True)
    fs.get("/m", str(tmp_path / "m"), recursive=True, checkpoint="v1")
    assert (tmp_path / "m/sub/b").read_bytes() == b"2"
    for name in ("v1", "a later one"):
        assert fs.checkpoints("/m")[0] == name
        fs.delete_checkpoint("/m", name)
    assert [*client.scan_iter(match="raftfs:dir:*")] == []
    check_storage(client)


def test_patterns_and_lists_move_into_a_directory(fs):
    """As with the mv command."""
    fs.pipe({"/a.csv": b"a", "/b.csv": b"b", "/d/c": b"c"})
    fs.mv("/*.csv", "/csv")
    fs.mv("/d", "/csv")
    fs.mv(["/csv/a.csv"], ["/x"])
    fs.mv("/x", "/new/")
    assert fs.find("/") == ["/csv/b.csv", "/csv/d/c", "/new/x"]


def test_a_listing_reads_only_its_directory(fs, monkeypatch):
    """It is one round trip."""
    fs.pipe({"/a/f": b"", "/a/below/g": b"", "/b/h": b""})
    requests, read = [], fs._store.read
    monkeypatch.setattr(fs._store, "read", lambda commands: requests.append(commands) or read(commands))
    assert fs.ls("/a", detail=False) == ["/a/below", "/a/f"]
    [commands] = requests
    assert [words for words in commands if words[0] == b"HGETALL"] == [(b"HGETALL", b"raftfs:dir:/a")]


def test_an_outage_is_not_a_missing_file(fs, client):
    """The base class would answer False."""
    client.close()
    for ask in (fs.exists, fs.isfile, fs.isdir, fs.find):
        with pytest.raises(raftkv.Unavailable):
            ask("/f")
