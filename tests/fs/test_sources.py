"""The ways to name a cluster, and instances in other processes."""

import configparser
import multiprocessing
import pkgutil
from pathlib import Path

import pytest

import raftkv
from tests.fs.writers import pickled


def test_the_entry_point_names_the_class():
    """fsspec finds the protocol without an import of raftkv."""
    config = configparser.ConfigParser(interpolation=None)
    config.read(Path(__file__).parents[2] / "setup.cfg")
    protocol, target = config["options.entry_points"]["fsspec.specs"].strip().split(" = ")
    assert (protocol, pkgutil.resolve_name(target)) == ("raftfs", raftkv.fs.FileSystem)


def test_every_source_survives_pickling(fs, node, url):
    """So does an open file, with its version and position."""
    import fsspec

    fs.pipe("/f", b"old")
    fs.checkpoint("/", "v1")
    reader = fs.open("/f")
    reader.seek(1)
    fs.pipe("/f", b"new")
    sources = [fs, raftkv.fs.FileSystem(node), fsspec.filesystem("raftfs", url=node.url), fsspec.url_to_fs(url)[0]]
    for source in sources:
        assert pickled(source).cat("/f") == b"new"
        assert pickled(source.at("v1")).cat("/f") == b"old"
    assert pickled(reader).read() == b"ld"


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_forked_child_leaves_its_parents_work_alone(fs, other):
    """It reads and writes, but neither joins the transaction nor closes the upload."""
    fs.pipe("/f", b"data")

    def child():
        fs.pipe("/child", reader.read())
        writer.close()

    with fs.open("/f") as reader, fs.transaction, fs.open("/parent", "wb") as writer:
        writer.write(bytes(2 << 20))
        process = multiprocessing.get_context("fork").Process(target=child)
        process.start()
        process.join(60)
        assert (process.exitcode, other.find("/")) == (0, ["/child", "/f"])
    assert (fs.cat("/child"), fs.size("/parent")) == (b"data", 2 << 20)


@pytest.mark.parametrize(
    ("path", "options", "message"),
    [
        ("raftfs:///f", {}, "no cluster is named"),
        ("raftfs://127.0.0.1:port/f", {}, "port"),
        ("raftfs://127.0.0.1:1/f", {"server": "raftkv://127.0.0.1:2"}, "not one of"),
        ("raftfs://127.0.0.1:1/f", {"timeuot": 1}, "timeuot"),
        ("raftfs://127.0.0.1:1/f", {"spread": "evenly"}, "evenly"),
        ("raftfs:///f", {"server": 7}, "needs a client"),
    ],
)
def test_bad_arguments_are_named(node, path, options, message):
    """No connection is needed to refuse them."""
    import fsspec

    with pytest.raises(raftkv.InvalidSettings, match=message):
        fsspec.url_to_fs(path, **options)


@pytest.mark.parametrize("method", ["rm", "cat", "expand_path"])
def test_the_error_for_a_pattern_without_matches_omits_the_password(fs, url, method):
    with pytest.raises(FileNotFoundError) as raised:
        getattr(fs, method)(url.replace("://", "://app:secret@") + "/*.csv")
    assert raised.value.filename == "/*.csv"
