"""The settings of scheduled backups, as `raftkv config` reads them."""

import json
import sys

import pytest
from click.testing import CliRunner

from raftkv_cli.main import main
from tests.waiting import run_program

NODE = 'name = "n1"\ndata_dir = "data"\nclient = "127.0.0.1:7001"\npeer = "127.0.0.1:7101"\n'


def config(tmp_path, action, lines, *options):
    (tmp_path / "node.toml").write_text(NODE + lines)
    return CliRunner().invoke(main, ["config", action, "--config", str(tmp_path / "node.toml"), *options])


def test_a_path_is_relative_to_the_file_and_a_url_is_shown_without_credentials(tmp_path):
    """The destination does not depend on the working directory."""
    for written, shown in (("backups", str(tmp_path / "backups")), ("ftp://user:pass@host/a", "ftp://host/a")):
        rows = json.loads(config(tmp_path, "show", f'backup_to = "{written}"', "--json").stdout)
        assert [row["value"] for row in rows if row["setting"] == "backup_to"] == [shown]


@pytest.mark.parametrize(
    ("lines", "named"),
    [
        ('backup_to = "nosuch://bucket"', "nosuch"),
        ('backup_to = "short.key"', "is a file"),
        ('backup_to = ""', "is empty"),
        ('backup_to = "backups"\nbackup_key_file = "short.key"', "16 bytes"),
    ],
)
def test_an_unusable_destination_or_key_is_refused_before_the_start(tmp_path, lines, named):
    """The mistake does not wait for the first backup."""
    (tmp_path / "short.key").write_text("short\n")
    result = config(tmp_path, "check", lines)
    assert result.exit_code != 0
    assert named in result.output


@pytest.mark.parametrize(("url", "packages"), [("s3://bucket", "s3fs"), ("sftp://127.0.0.1/a", "fsspec paramiko")])
@pytest.mark.long
def test_a_missing_package_is_found(tmp_path, url, packages):
    """Here s3fs is installed, but lacks a package of its own."""
    (tmp_path / "node.toml").write_text(NODE + f'backup_to = "{url}"')
    program = "import sys; sys.modules.update(aiobotocore=None, paramiko=None); import raftkv_cli.main as m; m.main()"
    done = run_program(
        [sys.executable, "-c", program, "config", "check", "--config", tmp_path / "node.toml"], check=False
    )
    assert done.returncode == 1
    assert f"pip install {packages}" in " ".join(done.stdout.split())
