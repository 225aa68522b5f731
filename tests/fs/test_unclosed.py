"""A file that is never closed is committed, or its failure is reported."""

import gc
import gzip
import io
import subprocess
import sys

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


@pytest.mark.parametrize("way", OPENERS)
@pytest.mark.parametrize("end", ["dropped", "cycle", "exit"])
def test_a_file_that_is_left_open_replaces_nothing(fs, other, way, end):
    """Not even a file that has appeared since it was opened."""

    def abandon():
        holder = [OPENERS[way](fs)]
        holder[0].write("half")
        other.pipe("/f", b"old")
        if end == "exit":
            for file in [one for one in unclosed.FINALISER._open if one.fs is fs and not one.closed]:
                unclosed.close(file, with_wrappers=True)
        elif end == "cycle":
            holder.append(holder)
            del holder
            gc.collect()
            unclosed.FINALISER.wait()

    with pytest.warns(RuntimeWarning, match="keeps its old content"):
        abandon()
    assert fs.cat("/f") == b"old"
