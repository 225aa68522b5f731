"""A replaced file has its old contents or all of the new ones."""

import stat

import pytest

from raftkv.support.text.replacing import replacing


@pytest.fixture
def file(tmp_path):
    (tmp_path / "file").write_bytes(b"old")
    (tmp_path / "file").chmod(0o640)
    return tmp_path / "file"


@pytest.mark.parametrize(("mode", "expected"), [(None, 0o640), (0o600, 0o600)])
def test_the_target_of_a_link_is_replaced_at_the_end(file, mode, expected):
    link = file.with_name("link")
    link.symlink_to(file)
    with replacing(link, mode=mode) as new:
        new.write(b"new")
        new.flush()
        assert file.read_bytes() == b"old"
    assert (file.read_bytes(), stat.S_IMODE(file.stat().st_mode), link.is_symlink()) == (b"new", expected, True)


def test_a_failure_leaves_only_the_old_file(file):
    with pytest.raises(TypeError), replacing(file) as new:
        new.writelines([b"new", None])
    assert (file.read_bytes(), list(file.parent.iterdir())) == (b"old", [file])
