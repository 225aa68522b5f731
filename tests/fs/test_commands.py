"""`raftkv fs`, and the example."""

import json
import runpy
from pathlib import Path

import pytest
from click.testing import CliRunner

from raftkv_cli.main import main
from tests.fs.conftest import noise


@pytest.fixture
def run(fs, node, tmp_path, monkeypatch):
    """Run a command in a directory that holds the tree ``in``, check its exit code, and return its result."""
    monkeypatch.chdir(tmp_path)
    Path("in/sub/empty").mkdir(parents=True)
    Path("in/a[1].txt").write_bytes(b"text")
    Path("in/sub/b").write_bytes(noise(200_000))

    def invoke(*args, code=0, stdin=None):
        result = CliRunner().invoke(main, ["fs", *args, "--server", node.url], input=stdin, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result

    return invoke


def tree(top):
    return {path.relative_to(top): path.is_file() and path.read_bytes() for path in Path(top).rglob("*")}


def test_a_tree_goes_in_and_comes_back(run):
    """It is listed, measured, checkpointed, changed and restored on the way."""
    assert "195.3/195.3 KiB" in run("put", "-r", "--progress", "in", "/t").stderr
    assert run("ls", "/t").stdout == "/t/a[1].txt\n/t/sub/\n"
    assert run("ls", "-R", "/t/sub").stdout == "/t/sub/b\n/t/sub/empty/\n"
    assert json.loads(run("du", "--json", "/t").stdout) == [{"bytes": 200_004, "files": 2, "path": "/t"}]
    run("checkpoint", "/t", "v1")
    run("mv", "/t/sub", "/t/moved")
    run("put", "-", "/t/a[1].txt", stdin=b"\xffnew")
    assert run("cat", "/t/*.txt").stdout_bytes == b"\xffnew"
    run("get", "-r", "--checkpoint", "v1", "/t", "old")
    run("rm", "-r", "/t")
    assert [(one["path"], one["name"]) for one in json.loads(run("checkpoint", "--json").stdout)] == [("/t", "v1")]
    run("restore", "/t", "v1")
    run("checkpoint", "--delete", "/t", "v1")
    run("get", "-r", "/t", "new/")
    assert tree("in") == tree("old") == tree("new/t")


@pytest.mark.parametrize(
    ("args", "code", "message"),
    [
        (("cat", "/missing"), 4, "/missing: No such file"),
        (("du", "/missing"), 4, "No such file"),
        (("rm", "/d/f", "/*.none"), 4, "No such file"),
        (("restore", "/d", "v1"), 4, "No checkpoint 'v1'"),
        (("rm", "/d"), 1, "recursively"),
        (("put", "in", "/x"), 1, "--recursive"),
        (("get", "/d", "x"), 1, "--recursive"),
        (("put", "-r", "in", "/d/f"), 1, "File exists"),
        (("put", "missing", "/x"), 2, "does not exist"),
        (("checkpoint", "/d", ""), 2, "1 to 255 bytes"),
        (("rm", "-r", ""), 2, "empty"),
        (("ls", "raftfs://127.0.0.1:1/d"), 2, "--server"),
    ],
)
def test_mistakes_are_named_and_change_nothing(run, fs, args, code, message):
    """Each has its exit code."""
    fs.pipe("/d/f", b"data")
    assert message in run(*args, code=code).stderr
    assert fs.cat("/", recursive=True) == {"/d/f": b"data"}


def test_a_failed_download_keeps_the_local_file(run, client):
    """No part of the new content is left behind."""
    before = tree("in")
    run("put", "in/sub/b", "/b")
    client.hdel(*client.scan_iter(match="raftfs:blob:*"), "1")
    assert "Chunk 1" in run("get", "/b", "in/a[1].txt", code=1).stderr
    assert tree("in") == before


def test_names_cannot_control_the_terminal(run, fs):
    """Control characters are written out."""
    fs.touch("/a\x1b[2J\n\udcff")
    assert run("ls").stdout == "/a\\x1b[2J\\n\\xff\n"
    assert "\\x1b" in run("ls", "-l").stdout
    assert len(json.loads(run("ls", "--json").stdout)) == 1


@pytest.mark.long
def test_the_example_rolls_back_the_bad_release(fs, node, monkeypatch, capsys):
    """Each checkpoint holds the files of its own transaction."""
    monkeypatch.setenv("RAFTKV_URL", node.url)
    runpy.run_path(str(Path(__file__).parents[2] / "examples/model_releases.py"), run_name="__main__")
    assert capsys.readouterr().out.splitlines() == [
        "published v1 with accuracy 0.91",
        "published v2 with accuracy 0.62",
        "restored v1 with accuracy 0.91",
    ]
