"""A program that writes its files on two nights leaves what it leaves on a local disk."""

import gzip
import io
import sys
import zipfile
from pathlib import Path

import pytest

from tests.waiting import run_program

ROOT = Path(__file__).parents[2]


def content(name, data, folder):
    """What a reader gets, without the times and names that archives record, and the folder that an export names."""
    if name.endswith(".gz"):
        return gzip.decompress(data)
    if name.endswith((".zip", ".npz")):
        with zipfile.ZipFile(io.BytesIO(data)) as archive:
            return {member: archive.read(member) for member in archive.namelist()}
    return data.replace(folder.encode(), b"")


@pytest.mark.long
@pytest.mark.parametrize(("group", "ways"), [("standard_library", 27), ("data_libraries", 15)])
def test_every_way_of_writing_leaves_the_same_files(fs, url, tmp_path, group, ways):
    """The second run replaces existing files with shorter ones."""
    local, remote = f"file://{tmp_path}", f"{url}/out"
    for word in ("the first night ", "second "):
        for folder in (local, remote):
            command = [sys.executable, "-m", "tests.fs.ways_to_write", folder, word, group]
            run_program(command, cwd=ROOT)
        names = sorted(str(file.relative_to(tmp_path)) for file in tmp_path.rglob("*") if file.is_file())
        assert len(names) >= ways
        assert fs.find("/out") == [f"/out/{name}" for name in names]
        different = [
            name
            for name in names
            if content(name, fs.cat(f"/out/{name}"), remote) != content(name, (tmp_path / name).read_bytes(), local)
        ]
        assert not different
