"""The hashes of a location are equal for its spellings, and do not reveal it."""

from unittest import mock

import pytest

from raftkv.backup.stores.hashes import location_hashes, normal_forms

SECRET = b"the secret of the cluster"


def hashes(where, *secrets):
    return set(location_hashes(normal_forms(where), secrets or [SECRET]))


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("/mnt/backups", "//mnt//old/.././backups/"),
        ("/mnt/backups", "file:///mnt/backups/"),
        ("/mnt/backups", "local:///mnt/backups"),
        ("/mnt/\udcff", "/mnt/\udcff/"),
        ("s3://bucket", "s3a://bucket/"),
        ("s3://bucket/app", "simplecache::s3://bucket/app/"),
        ("gs://bucket/app", "gcs://bucket/app"),
        ("sftp://nas/srv/a b", "ssh://backup@NAS:22/srv//a%20b/?access=group"),
        ("sftp://n1:one@[fd00::1]/srv", "sftp://n2:t@o@[FD00::1]:22/srv"),
        ("ftp://n1:one@nas/srv", "ftp://n2:two@nas/srv"),
        ("https://host/app?token=one", "https://host/app?token=two"),
    ],
)
def test_spellings_and_credentials_make_no_difference(one, other):
    assert hashes(one) & hashes(other)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        ("/mnt/backups", "/mnt/Backups"),
        ("/mnt/backups", "/mnt/backups/2"),
        ("s3://bucket/app", "gs://bucket/app"),
        ("s3://bucket/a/b", "s3://bucket/a//b"),
        ("s3://bucket/a@app", "s3://bucket/b@app"),
        ("s3://one/12:00@eu/p", "s3://two/12:00@eu/p"),
        ("dir://one::sftp://u:p@nas/srv", "dir://two::sftp://u:p@nas/srv"),
        ("sftp://nas/srv", "sftp://nas:2222/srv"),
        ("sftp://u:p@nas/a@srv", "sftp://u:p@nas/b@srv"),
        ("abfs://one@account.dfs.core.windows.net/app", "abfs://two@account.dfs.core.windows.net/app"),
    ],
)
def test_other_locations_differ(one, other):
    assert not hashes(one) & hashes(other)


def test_a_path_is_resolved_as_the_node_resolves_it(tmp_path, monkeypatch):
    (tmp_path / "link").symlink_to("backups")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    assert all(hashes(str(tmp_path / "backups")) & hashes(other) for other in ("backups", "~/backups", "link"))


@pytest.mark.parametrize("protocol", ["file://", "local://", "simplecache::file://"])
def test_a_url_is_not_looked_up(protocol):
    """A mount that hangs would keep the node from starting."""
    with mock.patch("os.lstat") as lstat, mock.patch("os.stat") as stat:
        found = hashes(f"{protocol}/mnt/backups")
    assert (lstat.called, stat.called, found) == (False, False, hashes("file:///mnt/backups/"))


def test_a_path_that_is_a_link_on_one_machine_only_is_no_difference(tmp_path):
    plain = hashes(str(tmp_path / "backups"))
    (tmp_path / "backups").symlink_to("mounted")
    assert plain & hashes(str(tmp_path / "backups"))


def test_a_guess_cannot_be_tested_without_the_secret():
    assert not hashes("s3://bucket") & hashes("s3://bucket", b"", b"another secret")


def test_nodes_that_share_one_secret_have_a_common_hash():
    """That is so during a rotation, and if an editor has added a byte order mark."""
    assert hashes("s3://bucket") & hashes("s3://bucket", b"the next secret", b"\xef\xbb\xbf" + SECRET)
