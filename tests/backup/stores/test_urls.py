"""The URL of a backup: each part is used or refused, and no message shows a secret."""

import sys
import traceback

import pytest

from raftkv.backup.stores.location import check_location, redacted
from raftkv.errors import InvalidSettings
from tests.backup.restored_nodes import run


@pytest.mark.parametrize(
    "url",
    [
        "s3://key:hunter2@bucket/path",
        "s3://key:hunter2/hunter2+hunter2@bucket/path",
        "s3://hunter2@bucket/path",
        "s3://bucket/path?secret=hunter2",
        "s3://127.0.0.1:9000/bucket",
        "s3:///path",
        "simplecache::s3://key:hunter2@bucket/path",
        "gs://key:hunter2@bucket",
        "sftp://user:hunter2/hunter2@127.0.0.1/path",
        "sftp://user:22/hunter2@127.0.0.1/path",
        "sftp://user:hunter2?hunter2@127.0.0.1/path",
        "sftp://user:hunter2# hunter2@127.0.0.1/path",
        "sftp://user:[hunter2]@127.0.0.1:port/path",
        "sftp://127.0.0.1/path?password=hunter2",
        "sftp://user:/hunter2@127.0.0.1/path",
        "sftp:///path",
        "ftp://user:hunter2/hunter2@127.0.0.1/path",
        "ftp://127.0.0.1/path?password=hunter2",
        "memory://user:hunter2@path",
        "nosuch://user:hunter2@host",
    ],
)
def test_a_url_with_an_unusable_part_is_refused_without_its_secret(url):
    """The traceback has no secret either."""
    with pytest.raises(InvalidSettings) as raised:
        check_location(url, what="the destination")
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


@pytest.mark.long
@pytest.mark.parametrize(
    "url",
    [
        "s3://bucket",
        "s3://bucket/ops@example/10:30/",
        "sftp://[::1]:2222/a",
        "s3://tenant:bucket/a",
        "sftp://127.0.0.1/ops@example",
        "sftp://[::1]/ops@example",
        "sftp://user:word@127.0.0.1:22/ops@example",
        "ftp://user:word@127.0.0.1:21/a",
    ],
)
def test_an_ordinary_url_is_accepted(url):
    """Nothing is contacted."""
    assert check_location(url, what="the destination") is None


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("sftp://user:a b/c@d@host/path", "sftp://host/path"),
        ("sftp://domain/user@example:word@host/path", "sftp://host/path"),
        ("sftp://user@host/ops@example/a", "sftp://host/ops@example/a"),
        ("sftp://user:p@ss/word@host/path", "sftp://...@host/path"),
        ("cannot reach 'https://user:word@host/a?signature=b' today", "cannot reach 'https://host/a' today"),
        ("s3://bucket/ops@example/monday", "s3://bucket/ops@example/monday"),
        ("/backups/ops@example/what?", "/backups/ops@example/what?"),
    ],
)
def test_only_credentials_are_hidden(text, shown):
    """A path may hold an @."""
    assert redacted(text) == shown


@pytest.mark.usefixtures("own_logging")
def test_a_missing_package_is_named(monkeypatch):
    """The command fails before it contacts anything."""
    monkeypatch.setitem(sys.modules, "fsspec", None)
    assert "pip install fsspec paramiko" in run("verify", "sftp://127.0.0.1/a", exit_code=2)
