"""The commands of "A bad release has damaged the data" run as they are written."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from raftkv import ReplicatedDict
from raftkv.errors import BackupError
from raftkv.fs import FileSystem
from tests.admin.backup.commands import exported, files_in, fork, invoke, program
from tests.backup.continuous.nodes import wait_for_backup
from tests.backup.restored_nodes import address, restored, run
from tests.backup.samples import PASSPHRASE

pytestmark = [pytest.mark.usefixtures("own_logging"), pytest.mark.long]

PAGE = Path(__file__).resolve().parents[3] / "docs/operations/bad-release.md"


def follow(heading, answer="y", exit_code=0):
    """Run the commands of one section, and return their output."""
    section = PAGE.read_text(encoding="utf-8").split(f"\n## {heading}\n")[1].split("\n## ")[0]
    lines = "".join(re.findall(r"(?ms)^ *```sh\n(.*?)^ *```$", section)).splitlines()
    assert lines
    commands = [shlex.split(os.path.expandvars(line))[1:] for line in lines]
    return "".join(invoke(*command, answer=answer, exit_code=exit_code).output for command in commands)


def prices(backups, **settings):
    with program(backups, **settings) as node:
        return dict(ReplicatedDict(node, "prices"))


@pytest.fixture(autouse=True)
def bad_release(backups, tmp_path, monkeypatch):
    for price in 3, -1:
        with program(backups) as node:
            ReplicatedDict(node, "prices")["tea"] = price
            node.client.incr("orders")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("BACKUPS", str(backups))
    # If the first upload already has the last write, the period is one moment and has no "to".
    monkeypatch.setenv("GOOD", re.search(r"restorable +(?:.* to )?(.*) \(", run("list", backups))[1])


def test_one_dict_goes_back_into_a_running_program(backups, monkeypatch):
    before = files_in(backups)
    assert '"key":"prices"' in follow("Find the last good point in time")
    assert files_in(backups) == before
    with program(backups) as node:
        monkeypatch.setenv("RAFTKV_SERVER", address(node))
        follow("Take keys out of the backup")
        assert (ReplicatedDict(node, "prices")["tea"], node.client.get("orders")) == (3, b"2")


def test_files_go_back_and_later_ones_stay(backups, monkeypatch):
    with program(backups) as node:
        files, good = FileSystem(node), {"/a/changed": os.urandom(300_000), "/a/removed": b"good"}
        files.pipe(good)
        monkeypatch.setenv("GOOD", str(wait_for_backup(node)))
        files.pipe({"/a/changed": b"bad", "/a/later": b"new"})
        files.rm("/a/removed")
        monkeypatch.setenv("RAFTKV_SERVER", address(node))
        follow("Take files out of the backup")
        assert files.cat("/a/*") == good | {"/a/later": b"new"}


def test_an_expired_key_of_several_lines_comes_back(backups):
    line = '{"key":"old","type":"list","value":["x"],"db":0,"expires_at_ms":1000'
    Path("prices.jsonl").write_text(f'{line},"more":true}}\n{line}}}\n')
    subprocess.run(["sh", "-c", re.search(r"`(sed .*?)`", PAGE.read_text(encoding="utf-8"))[1]], check=True)
    with program(backups) as node:
        invoke("import", "lasting.jsonl", "--server", address(node))
        assert node.client.llen("old") == 2


def test_a_rollback_asks_first_and_its_printed_command_undoes_it(backups):
    before = files_in(backups)
    for answer in "n", "":
        follow("Roll the backup back", answer, exit_code=1)
    assert files_in(backups) == before
    output = follow("Roll the backup back")
    assert before.items() < files_in(backups).items()
    with capture_logs() as events:
        assert prices(backups) == {"tea": 3}
    assert not [event for event in events if event["event"] == "restore_warning"]
    invoke(*shlex.split(output.splitlines()[-1])[1:], "--yes")
    assert prices(backups) == {"tea": -1}


def test_a_node_with_a_disk_is_restored_without_a_rollback(backups, tmp_path):
    with restored(backups, tmp_path / "data", "--at", os.environ["GOOD"], backup_to=backups, backup_log_ms=20) as node:
        assert ReplicatedDict(node, "prices")["tea"] == 3
        node.client.incr("orders", 10)
        wait_for_backup(node)
    assert exported(backups)["orders"] == "11"


def test_a_fork_is_settled(backups, tmp_path, monkeypatch):
    logs = fork(backups, tmp_path / "data")
    monkeypatch.setenv("KEEP", logs["production"])
    assert logs["drill"] in follow("Settle a fork").partition("Roll back?")[0]
    with program(backups, backup_keep=1) as node:
        assert node.client.get("side") == b"production"
    assert exported(backups, "--log", logs["drill"])["side"] == "drill"


def test_a_passphrase_is_added_and_changed(backups):
    Path("new.key").write_bytes(PASSPHRASE)
    follow("Add or change the passphrase")
    assert prices(backups, backup_key=PASSPHRASE) == {"tea": -1}
    Path("newer.key").write_bytes(b"\xef\xbb\xbf" + PASSPHRASE.upper() + b"\r\n")
    run("rollback", backups, "--key-file", "new.key", "--new-key-file", "newer.key", "--yes")
    with pytest.raises(BackupError):
        prices(backups, backup_key=PASSPHRASE)
    assert prices(backups, backup_key=PASSPHRASE.upper()) == {"tea": -1}
    assert exported(backups, "--at", os.environ["GOOD"])["orders"] == "1"
