"""A file that is never closed is committed, or its failure is reported."""

import gc
import gzip
import io
import subprocess
import sys
from contextlib import nullcontext, suppress

import pytest

from raftkv.fs import unclosed

OPENERS = {
    "text": lambda fs: fs.open("/f", "w"),
    "gzip text": lambda fs: fs.open("/f", "w", compression="gzip"),
    "own wrapper": lambda fs: io.TextIOWrapper(fs.open("/f", "wb")),
}


@pytest.mark.parametrize("in_cycle", [False, True])
@pytest.mark.parametrize("way", OPENERS)
def test_a_collected_file_is_committed_with_its_buffers(fs, way, in_cycle):
    """The cycle collector finalises a file and its wrappers in any order."""
    holder = [OPENERS[way](fs)]
    holder[0].write("all of it")
    if in_cycle:
        holder.append(holder)
    del holder
    if in_cycle:
        gc.collect()
    assert (gzip.decompress if "gzip" in way else bytes)(fs.cat("/f")) == b"all of it"


def test_a_collected_file_that_cannot_be_committed_fails_the_next_operation(fs, other):
    """A finaliser cannot raise."""
    file = fs.open("/f", "x")
    other.pipe("/f", b"theirs")
    with pytest.warns(RuntimeWarning, match="never closed"):
        del file
    with pytest.raises(OSError, match="'/f' was never closed"):
        fs.ls("/")
    assert fs.cat("/f") == b"theirs"


@pytest.mark.long
@pytest.mark.parametrize(("ending", "stored"), [("", ["/direct", "/wrapped.gz"]), ("raise KeyError", [])])
def test_the_end_of_a_program_commits_its_open_files_unless_it_fails(fs, url, ending, stored):
    """Text that is still in a library's wrappers is included."""
    program = f"""
import fsspec
wrapped = fsspec.open("{url}/wrapped.gz", "w", compression="gzip").open()
direct = fsspec.url_to_fs("{url}")[0].open("/direct", "w")
wrapped.write("text"), direct.write("text")
{ending}
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert fs.find("/") == stored, done.stderr
    if stored:
        assert (fs.cat("/direct"), gzip.decompress(fs.cat("/wrapped.gz"))) == (b"text", b"text")
    else:
        assert "'/direct' was open" in done.stderr


def abandon(fs, way, text, end):
    """Write `text` to /f, and leave the file open until it is dropped, its cycle is collected or the program ends."""
    holder = [OPENERS[way](fs)]
    holder[0].write(text)
    if end == "exit":
        for file in [one for one in unclosed.FINALISER._open if one.fs is fs and not one.closed]:
            unclosed.close(file, with_wrappers=True)
    elif end == "cycle":
        holder.append(holder)
        del holder
        gc.collect()
        unclosed.FINALISER.wait()


@pytest.mark.long
@pytest.mark.parametrize("way", OPENERS)
@pytest.mark.parametrize("end", ["dropped", "cycle", "exit"])
def test_an_unclosed_file_replaces_the_old_one(fs, way, end):
    """It does not matter when the interpreter collects the file."""
    fs.pipe("/f", b"old")
    abandon(fs, way, "new", end)
    assert (gzip.decompress if "gzip" in way else bytes)(fs.cat("/f")) == b"new"


@pytest.mark.long
@pytest.mark.parametrize("way", OPENERS)
@pytest.mark.parametrize("end", ["dropped", "cycle", "exit"])
def test_an_unclosed_file_without_content_replaces_nothing(fs, way, end):
    """A writer that fails before its first byte must not erase the old content."""
    fs.pipe("/f", b"old")
    with pytest.warns(RuntimeWarning, match="keeps its old content"):
        abandon(fs, way, "", end)
    assert fs.cat("/f") == b"old"


def test_an_unclosed_file_does_not_replace_a_later_one(fs):
    """A traceback keeps the file of a failed attempt open until after the next attempt."""
    fs.pipe("/f", b"old")
    failed = fs.open("/f", "w")
    failed.write("ha")
    with fs.open("/f", "w") as retry:
        retry.write("half and the rest")
    with pytest.warns(RuntimeWarning, match="has been replaced"):
        del failed
    assert fs.cat("/f") == b"half and the rest"


def test_an_unclosed_file_replaces_an_earlier_one_that_was_dropped_meanwhile(fs):
    """A loop opens the next file before it drops the previous one."""
    for text in ("first", "second"):
        file = fs.open("/f", "w")
        file.write(text)
    del file
    assert fs.cat("/f") == b"second"


def test_a_closed_file_without_content_replaces_the_old_one(fs):
    """Closing shows that the empty file was meant."""
    fs.pipe("/f", b"old")
    fs.open("/f", "w").close()
    assert fs.cat("/f") == b""


@pytest.mark.long
def test_the_end_of_a_program_commits_the_last_file_for_a_path_last(fs, url):
    """Files that are open at the exit are committed in the order of their opening."""
    program = f"""
import fsspec
files = [fsspec.url_to_fs("{url}")[0].open("/f", "wb") for _ in range(20)]
for number, file in enumerate(files):
    file.write(b"%d" % number)
"""
    subprocess.run([sys.executable, "-c", program], timeout=60, check=True)
    assert fs.cat("/f") == b"19"


@pytest.mark.long
def test_a_collection_at_the_end_of_a_program_loses_no_file(fs, url):
    """Closing the first file makes a collection due, which would find the others."""
    program = f"""
import fsspec, gc
fs = fsspec.url_to_fs("{url}")[0]
gc.collect()
gc.freeze()
gc.set_threshold(0)
first = fs.open("/first", "wb")
close = first.close
first.close = lambda: (gc.set_threshold(1, 1, 1), close())
cycle = [fs.open(f"/{{number}}", "w") for number in range(3)]
[file.write("text" * 50_000) for file in cycle]
cycle.append(cycle)
del cycle
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    assert [fs.size(f"/{number}") for number in range(3)] == [200_000] * 3
    assert not done.stderr


@pytest.mark.long
def test_a_dump_that_ends_the_program_leaves_the_old_file(fs, url):
    """After an uncaught exception, what was written may be incomplete."""
    fs.pipe("/f", b"old")
    program = f"""
import fsspec, json
json.dump([1, 2, object()], fsspec.url_to_fs("{url}")[0].open("/f", "w"))
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=False)
    assert "not JSON serializable" in done.stderr
    assert fs.cat("/f") == b"old"


REPAIRS = {
    "mv": (lambda fs: fs.mv("/backup", "/d/f"), {"/d/f": b"old"}),
    "cp": (lambda fs: fs.cp("/backup", "/d/f"), {"/d/f": b"old"}),
    "rm": (lambda fs: fs.rm("/d/f"), {}),
    "rm -r": (lambda fs: fs.rm("/d", recursive=True), {}),
}


@pytest.mark.long
@pytest.mark.parametrize(
    ("repair", "by", "mode"),
    [
        *[(repair, by, "w") for repair in REPAIRS for by in ("itself", "another client", "its transaction")],
        *[(repair, "itself", "ab") for repair in ("mv", "rm", "rm -r")],
    ],
)
def test_an_unclosed_file_does_not_undo_a_repair(fs, other, repair, by, mode):
    """A traceback keeps the file of a failed save open until the end of the except block."""
    operation, expected = REPAIRS[repair]
    fs.pipe("/d/f", b"old")
    fs.cp("/d/f", "/backup")
    with fs.transaction if by == "its transaction" else nullcontext():
        file = fs.open("/d/f", mode)
        file.write("ha" if mode == "w" else b"ha")
        operation(other if by == "another client" else fs)
        with pytest.warns(RuntimeWarning, match="replaced or removed"):
            del file
    assert {path: fs.cat(path) for path in fs.find("/d")} == expected


@pytest.mark.parametrize("removed", ["/d/new", "/d"])
def test_a_new_unclosed_file_does_not_appear_after_rm(fs, removed):
    """The file is not visible yet, so rm may not find it."""
    file = fs.open("/d/new", "w")
    file.write("ha")
    fs.pipe("/d/other", b"")
    with suppress(FileNotFoundError):
        fs.rm(removed, recursive=True)
    with pytest.warns(RuntimeWarning, match="replaced or removed"):
        del file
    assert not fs.exists("/d/new")


def test_an_unclosed_file_does_not_undo_a_restore(fs):
    """The restore itself has nothing to change."""
    fs.pipe("/d/f", b"old")
    fs.checkpoint("/d", "before")
    file = fs.open("/d/f", "w")
    file.write("ha")
    fs.restore("/d", "before")
    with pytest.warns(RuntimeWarning, match="replaced or removed"):
        del file
    assert fs.cat("/d/f") == b"old"


HARMLESS = {
    "another client's write": lambda fs, other: other.pipe("/f", b"theirs"),
    "touch": lambda fs, other: fs.touch("/f", truncate=False),
    "a copy of it": lambda fs, other: fs.cp("/f", "/backup"),
    "moving the old one aside": lambda fs, other: fs.mv("/f", "/backup"),
    "rotation by another file system": lambda fs, other: other.mv("/f", "/f.1"),
    "a checkpoint": lambda fs, other: fs.checkpoint("/", "before"),
}


@pytest.mark.long
@pytest.mark.parametrize("meanwhile", HARMLESS)
def test_an_unclosed_file_is_committed_after_other_operations(fs, other, meanwhile):
    """A move to its path before it was opened does not count either."""
    fs.pipe("/first", b"old")
    fs.mv("/first", "/f")
    file = fs.open("/f", "w")
    file.write("new")
    HARMLESS[meanwhile](fs, other)
    del file
    assert fs.cat("/f") == b"new"


def test_an_unclosed_append_follows_what_was_copied_to_its_path(fs):
    fs.pipe("/header", b"head,")
    file = fs.open("/log", "a")
    fs.cp("/header", "/log")
    file.write("line")
    del file
    assert fs.cat("/log") == b"head,line"


def test_an_unclosed_append_survives_rotation_by_another_client(fs, other):
    fs.pipe("/log", b"old")
    file = fs.open("/log", "a")
    file.write("line")
    other.mv("/log", "/log.1")
    del file
    assert fs.cat(["/log", "/log.1"]) == {"/log": b"line", "/log.1": b"old"}


def test_a_closed_file_is_committed_after_rm(fs):
    """Closing shows that the content was meant."""
    fs.pipe("/f", b"old")
    with fs.open("/f", "w") as file:
        file.write("new")
        fs.rm("/f")
    assert fs.cat("/f") == b"new"


def test_an_unclosed_file_survives_rmdir_of_its_directory(fs):
    fs.mkdir("/d")
    file = fs.open("/d/new", "w")
    file.write("line")
    fs.rmdir("/d")
    del file
    assert fs.cat("/d/new") == b"line"
