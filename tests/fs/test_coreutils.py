"""No spelling of a path means more than was named, and no operation destroys content that coreutils would keep."""

import contextlib
import errno
import random
import subprocess
from pathlib import Path

import pytest

from tests.scale import scaled

FILES = ("a/x", "a/y", "a/s/x", "b/x", "b/s/x", "b/s/z", "d/x", "d/a/x", "d/s/x", "x", "y")
SOURCES = (
    *FILES, "a", "b", "d", "a/s", "b/s", "*", "a/*", "*/x", "*/s", "a/s*", "[ab]", "[a]", "b/*/", "*/", "?/s/*", "x/", "a/x/", "a/.",
    "a/s/..", "none/../x", "y/../x", "a/../x", "none",
)  # fmt: skip
TARGETS = ("d", "d/", "a", "a/s", "b/", "x", "x/", "y", "d/x", "new", "new/", "none/../y", "d/.")


def contents(files):
    return {data for data in files if data}


def local_contents(root):
    return contents(path.read_bytes() for path in root.rglob("*") if path.is_file())


def fill(root):
    for name in FILES:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_bytes(name.encode())


def draw(rng):
    """A command, its sources and its target. `dir/` is left out of copies, where fsspec defines it as `dir/.`."""
    return (
        rng.choice(["cp", "cp -r", "cp -r", "mv", "mv", "rm", "rm -r"]),
        rng.sample(SOURCES, rng.choice([1, 1, 2, 3])),
        rng.choice(TARGETS),
    )


def compare(fs, root, command, sources, target):
    fill(root)
    with fs.transaction:
        fs.rm("/", recursive=True)
        fs.pipe({f"/r/{name}": name.encode() for name in FILES})
    line = " ".join([command, *sources, target])
    if command.startswith("rm"):  # we resolve all paths at once, but `rm -r a a/../x` no longer finds x
        line = " ".join([command, *sorted(sources, key=lambda source: ".." not in source)])
    subprocess.run(["sh", "-c", line], cwd=root, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    named = [f"/r/{source}" for source in sources] if len(sources) > 1 else f"/r/{sources[0]}"
    with contextlib.suppress(OSError):
        if command.startswith("rm"):
            fs.rm(named, recursive=command.endswith("-r"))
        else:
            (fs.mv if command == "mv" else fs.copy)(named, f"/r/{target}", recursive=command.endswith("-r"))
    assert local_contents(root) - contents(fs.cat("/", recursive=True).values()) == set(), line


@pytest.mark.parametrize(
    "line",
    [
        "mv */x d",
        "mv a/x b/x d",
        "cp a/x b/x d",
        "cp -r a b d",
        "cp -r a/s* d",
        "rm -r */ -",
        "rm -r a/s/.. -",
        "rm x/ -",
        "mv none/../x y",
    ],
)
def test_known_ways_to_lose_a_file_are_closed(fs, tmp_path, line):
    """Each once destroyed a file that coreutils keeps."""
    words = line.split()
    count = 2 if words[1] == "-r" else 1
    compare(fs, tmp_path, " ".join(words[:count]), words[count:-1], words[-1])


@pytest.mark.long
def test_random_commands_keep_what_coreutils_keeps(fs, tmp_path):
    """The sources are files, directories, patterns, lists and odd spellings."""
    rng = random.Random(1)
    for number in range(scaled(400)):
        compare(fs, tmp_path / str(number), *draw(rng))


@pytest.mark.parametrize(
    "path", ["raftfs://scratch", "raftfs://scratch/", "raftfs://", "", ".", "/scratch/..", "raftfs://127.0.0.1:1/"]
)
def test_no_spelling_stands_for_the_root_by_accident(fs, path):
    """A directory in the place of the nodes is refused, and so are the nodes of another cluster."""
    fs.pipe({"/scratch/old": b"", "/kept": b""})
    for operation in (lambda: fs.rm(path, recursive=True), lambda: fs.mv([path], ["/moved"])):
        with pytest.raises(OSError) as raised:  # noqa: PT011 - the number is checked
            operation()
        assert raised.value.errno == errno.EINVAL
    assert fs.find("/") == ["/kept", "/scratch/old"]


def test_a_url_with_a_directory_for_its_nodes_is_refused_everywhere(fs, url):
    """Reads would show other files, and writes would replace them."""
    for operation in (fs.ls, fs.exists, fs.get_mapper, fs.touch, fs.glob):
        with pytest.raises(OSError, match="nodes of this cluster"):
            operation("raftfs://scratch/new")
    fs.touch(f"{url}/new")
    assert fs.find("raftfs:///") == ["/new"]


def test_moves_and_copies_in_pairs_overwrite_no_source(fs):
    """A rotation is fine, because each file has left before it is replaced."""
    fs.pipe({"/a": b"a", "/b": b"b"})
    for operation in (fs.mv, fs.copy):
        for targets in (["/b", "/a"], ["/c", "/c"]):
            with pytest.raises(OSError, match=r"own source|would be written"):
                operation(["/a", "/b"], targets)
    fs.mv(["/b", "/a"], ["/c", "/b"])
    assert fs.cat("/", recursive=True) == {"/b": b"a", "/c": b"b"}


@pytest.mark.long
def test_uploads_and_downloads_follow_the_same_rules(fs, tmp_path):
    """A local name that looks like a pattern means itself."""
    fill(tmp_path)
    (tmp_path / "[x]").write_bytes(b"literal")
    fs.put([str(tmp_path / name) for name in ("a", "b", "[x]")], "/", recursive=True)
    assert (fs.cat("/a/s/x"), fs.cat("/b/x"), fs.cat("/[x]")) == (b"a/s/x", b"b/x", b"literal")
    with pytest.raises(FileExistsError):
        fs.put([str(tmp_path / name) for name in ("a/x", "b/x")], "/")
    with pytest.raises(FileExistsError):
        fs.get(["/a/x", "/b/x"], str(tmp_path))
    with pytest.raises(FileExistsError):
        fs.get("/a/s*", str(tmp_path), recursive=True)
    assert Path(tmp_path, "x").read_bytes() == b"x"
