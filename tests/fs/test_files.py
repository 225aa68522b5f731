"""Open files: whole or not at all, versions, ranges, integrity and leases."""

import errno
import gzip
import time
from contextlib import ExitStack, closing, contextmanager, nullcontext

import pytest
from fastcrc import crc64

from raftkv.errors import Uncertain
from tests.coordination.conftest import until
from tests.fs.conftest import blobs, check_storage, noise

CHUNK = 128 << 10


@pytest.mark.parametrize("size", [0, 1, CHUNK, CHUNK + 1, 8 * CHUNK, 35 * CHUNK + 5])
def test_content_comes_back_whole_and_in_ranges(fs, size):
    """Ranges are Python's slices, and the checksum is that of the content."""
    data = noise(size)
    fs.pipe("/f", data)
    assert fs.cat("/f") == data
    assert fs.info("/f")["checksum"] == f"{crc64.xz(data):016x}"
    for start, end in [(1, -1), (-5, None), (CHUNK - 1, CHUNK + 1), (9, 3), (size + 1, None), (-size - 9, 2)]:
        assert fs.cat_file("/f", start, end) == data[start:end]
    with fs.open("/f") as file:
        file.seek(size // 2)
        assert file.read(3) + file.read() == data[size // 2 :]
        file.seek(size + 5)
        assert file.read() == b""


def test_lines_are_read_like_those_of_a_local_file(fs):
    """Also with a size limit, which the base class lacks."""
    lines = [b"a\n", b"\n", b"b" * 1000 + b"\n", b"last"]
    fs.pipe("/f", b"".join(lines))
    with fs.open("/f") as file:
        assert [*file] == lines
        file.seek(3)
        assert file.readline(2) == b"bb"


OPENERS = {
    "binary": lambda fs, url: fs.open("/f", "wb"),
    "text": lambda fs, url: fs.open("/f", "w"),
    "gzip": lambda fs, url: fs.open("/f", "wb", compression="gzip"),
    "gzip text": lambda fs, url: fs.open("/f", "w", compression="gzip"),
    "closing": lambda fs, url: closing(fs.open("/f", "ab")),
    "fsspec": lambda fs, url: __import__("fsspec").open(f"{url}/f", "wb"),
    "fsspec gzip text": lambda fs, url: __import__("fsspec").open(f"{url}/f", "w", compression="gzip"),
}


@pytest.mark.parametrize("way", OPENERS)
def test_a_block_that_raises_commits_nothing(fs, url, way):
    """Whatever wraps the file, the old version stays. Without the exception, the new one is there."""
    data = "new" if "text" in way else b"new"
    fs.pipe("/f", b"old")
    with pytest.raises(KeyError) as raised, OPENERS[way](fs, url) as file:
        raise KeyError(file.write(data))
    assert "'/f'" in raised.value.__notes__[0]
    with pytest.raises(KeyError), ExitStack() as stack:
        raise KeyError(stack.enter_context(OPENERS[way](fs, url)).write(data))
    assert fs.cat("/f") == b"old"
    with OPENERS[way](fs, url) as file:
        file.write(data)
    assert (gzip.decompress if "gzip" in way else bytes)(fs.cat("/f")).endswith(b"new")


def test_a_file_that_is_closed_while_an_error_is_handled_commits(fs):
    """An ``except`` clause is no failed ``with`` block, and neither is a whole block within an ``__exit__``."""
    file = fs.open("/log", "w")
    try:
        raise KeyError
    except KeyError:
        file.write("it failed")
        file.close()
    with pytest.raises(KeyError), ExitStack() as stack:
        raise KeyError(stack.callback(fs.pipe, "/report", b"it failed"))
    assert fs.cat(["/log", "/report"]) == {"/log": b"it failed", "/report": b"it failed"}


@pytest.mark.parametrize("way", ["binary", "text", "gzip text"])
def test_an_explicit_close_commits_while_a_block_fails(fs, url, way):
    """That holds in a generator's ``finally``, in the program's own ``__exit__``, and as a callback."""

    @contextmanager
    def generator(file):
        try:
            yield
        finally:
            file.close()

    class Manager(nullcontext):
        def __exit__(self, *details):
            self.enter_result.close()

    def callback(file):
        (stack := ExitStack()).callback(file.close)
        return stack

    for manager in (generator, Manager, callback):
        file = OPENERS[way](fs, url)
        with pytest.raises(KeyError), manager(file):
            raise KeyError(file.write("log" if "text" in way else b"log"))
        assert (gzip.decompress if "gzip" in way else bytes)(fs.cat("/f")) == b"log"
        fs.rm("/f")


def test_a_failed_write_is_never_committed(fs, client, monkeypatch):
    """Not even if the program ignores the error and closes the file."""

    def fail(transactions):
        raise Uncertain("no reply")

    file = fs.open("/f", "wb")
    with monkeypatch.context() as patch:
        patch.setattr(fs._store, "write_each", fail)
        with pytest.raises(Uncertain):
            file.write(bytes(40 * CHUNK))
    with pytest.raises(OSError, match="earlier write"):
        file.close()
    assert not fs.exists("/f")


def test_appends_go_to_the_end_that_the_file_has_at_the_commit(fs, client):
    """No concurrent append is lost, small ones are merged, and a copy is unaffected."""
    parts = [b"a", noise(3 * CHUNK), b"b", b"c", b""]
    fs.pipe("/f", b"start")
    fs.copy("/f", "/copy")
    for file, part in [(fs.open("/f", "ab"), part) for part in parts]:
        assert file.tell() == 5
        file.write(part)
        file.close()
    whole = b"start" + b"".join(parts)
    assert (fs.cat("/f"), fs.checksum("/f"), fs.cat("/copy")) == (whole, crc64.xz(whole), b"start")
    assert sum(client.execute("PTTL", key) == -1 for key in blobs(client)) == 4
    check_storage(client)


def test_one_exclusive_create_wins(fs, client):
    """The check is repeated at the commit."""
    first, second = fs.open("/f", "xb"), fs.open("/f", "xb")
    second.write(b"second")
    second.close()
    first.write(noise(2 * CHUNK))
    with pytest.raises(FileExistsError):
        first.close()
    assert fs.cat("/f") == b"second"
    check_storage(client)


@pytest.mark.parametrize("fault", ["missing", "flipped", "short", "swapped"])
def test_a_damaged_chunk_raises(fs, client, fault):
    """The error is not `FileNotFoundError`, which zarr would take for an empty chunk."""
    fs.pipe("/f", noise(3 * CHUNK))
    [key] = blobs(client)
    stored = client.hget(key, "1")
    values = {"flipped": stored[:-1] + bytes([stored[-1] ^ 1]), "short": stored[:-1], "swapped": client.hget(key, "0")}
    client.execute(*(("HDEL", key, "1") if fault == "missing" else ("HSET", key, "1", values[fault])))
    for read in (lambda: fs.cat("/f"), lambda: fs.open("/f").read()):
        with pytest.raises(OSError, match="Chunk 1") as caught:
            read()
        assert caught.value.errno == errno.EIO


def test_flushall_removes_files_and_fails_uploads(fs, client):
    """An upload that lost its first chunks is refused."""
    fs.pipe("/old", b"old")
    file = fs.open("/f", "wb")
    file.write(bytes(8 * CHUNK))
    until("the first batch", lambda: any(client.hlen(key) == 8 for key in blobs(client)))
    client.execute("FLUSHALL")
    file.write(b"more")
    with pytest.raises(OSError, match="before the commit"):
        file.close()
    assert fs.ls("/") == []
    check_storage(client)


@pytest.mark.long
def test_leases_keep_content_and_then_space_comes_back(fs, client, short_leases):
    """A reader and an upload outlast the TTL. What nothing names is then removed by the cluster alone."""
    old = noise(2 * CHUNK)
    fs.pipe({"/read": old, "/gone": b"gone", "/kept": b"kept"})
    fs.checkpoint("/kept", "v1")
    reader, writer, abandoned = fs.open("/read"), fs.open("/slow", "wb"), fs.open("/abandoned", "wb", autocommit=False)
    writer.write(bytes(9 * CHUNK))
    abandoned.write(bytes(9 * CHUNK))
    del abandoned
    fs.pipe("/read", b"new")
    fs.rm(["/gone", "/kept"])
    later_s = time.monotonic() + 1.5
    until("expiry", lambda: time.monotonic() > later_s and len(blobs(client)) == 4)
    assert reader.read() == old
    reader.close()
    writer.close()
    until("the old version to expire", lambda: len(blobs(client)) == 3)
    assert (fs.cat("/slow"), fs.cat("/kept", checkpoint="v1")) == (bytes(9 * CHUNK), b"kept")
    check_storage(client)


@pytest.mark.parametrize("ending", [SystemExit, GeneratorExit])
def test_a_file_that_an_exit_discards_is_reported(fs, ending):
    """`sys.exit()` and closing a generator print no traceback."""
    with pytest.warns(RuntimeWarning, match="'/f' was not written"), pytest.raises(ending), fs.open("/f", "w"):
        raise ending
    assert not fs.exists("/f")


@pytest.mark.parametrize("spelling", ["/f/", "/f/.", "/missing/../f"])
def test_a_write_keeps_a_file_that_its_path_does_not_name(fs, spelling):
    """The shell refuses these spellings too."""
    fs.pipe({"/f": b"kept", "/other": b"new"})
    for write in (
        lambda: fs.open(spelling, "w"),
        lambda: fs.pipe(spelling, b"new"),
        lambda: fs.pipe({spelling: b"new"}),
        lambda: fs.touch(spelling),
        lambda: fs.cp_file("/other", spelling),
    ):
        with pytest.raises((NotADirectoryError, FileNotFoundError)):
            write()
    assert fs.cat("/f") == b"kept"


@pytest.mark.parametrize("compression", [None, "gzip"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "UTF16", "utf-32", "utf-16-be"])
def test_a_byte_order_mark_is_written_only_at_the_start_of_a_file(fs, encoding, compression):
    for mode, text in (("w", "one,"), ("a", "two")):
        with fs.open("/table.csv", mode, encoding=encoding, compression=compression) as file:
            file.write(text)
    with fs.open("/table.csv", "rb", compression=compression) as file:
        assert file.read() == "one,two".encode(encoding)
