"""`raftkv backup export`."""

import subprocess
import sys

import pytest

from raftkv.backup.full.retention import BackupSet, name_of
from raftkv.backup.stores.location import locate
from tests.admin.backup.commands import exported, invoke, program
from tests.backup.continuous.nodes import wait_for_backup
from tests.backup.restored_nodes import address, run
from tests.backup.samples import CLUSTER_ID, PASSPHRASE, backed_up, filled, pages_of, source_of
from tests.kv.driver import Driver

pytestmark = pytest.mark.usefixtures("own_logging")

LONG_AGO_MS = 1_600_000_000_000


def test_a_backup_exports_what_its_cluster_did(tmp_path):
    with program(tmp_path) as node:
        for command in "SET s 1 EX 900", "HSET h a 1", "RPUSH l a b", "SADD e a", "ZADD z 1 a", "XADD x * a 1":
            node.client.execute(*command.split())
        server = "--server", address(node)
        live = {form: invoke("export", "--format", form, *server).stdout_bytes for form in ("jsonl", "resp")}
        run("create", tmp_path / "manual", *server)
    for source in tmp_path, tmp_path / "manual":
        assert {form: invoke("backup", "export", source, "--format", form).stdout_bytes for form in live} == live


def test_keys_that_have_expired_since_are_included(tmp_path):
    driver = Driver()
    driver.now_ms = LONG_AGO_MS
    driver.write("SET draft tea EX 3")
    assert exported(backed_up(tmp_path, driver.store)) == {"draft": "tea"}


@pytest.mark.long
def test_patterns_select_keys_in_both_formats(tmp_path):
    with program(tmp_path) as node:
        node.client.mset({f"key{number}": "secret-value" for number in range(12)})
        node.client.execute("FUNCTION", "LOAD", "#!lua name=shop\nredis.register_function('f', function() end)")
    assert exported(tmp_path, "--match", "key1?", "--match", "key2").keys() == {"key10", "key11", "key2"}
    assert "FUNCTION" in invoke("backup", "export", tmp_path, "--format", "resp").stdout
    commands = invoke("backup", "export", tmp_path, "--format", "resp", "--match", "key2").stdout
    assert (commands.count("secret-value"), commands.count("FUNCTION")) == (1, 0)
    assert "no key" in run("export", tmp_path, "--match", "key")
    assert exported(tmp_path, "--db", 1) == {}


def test_the_time_in_its_name_selects_a_scheduled_backup(tmp_path):
    driver, backups, times = Driver(), BackupSet(locate(str(tmp_path)), "raftkv", CLUSTER_ID), []
    for hour in range(2):
        driver.write(f"SET hour {hour}")
        source = source_of(driver.store, LONG_AGO_MS + hour * 3_600_123)
        backups.add(source, pages_of(driver.store), None)
        times.append(name_of(source).split("-")[1])
    assert [exported(tmp_path, "--at", time)["hour"] for time in times] == ["0", "1"]
    assert exported(tmp_path) == {"hour": "1"}


@pytest.mark.long
def test_a_backup_that_cannot_be_read_leaves_no_file(tmp_path):
    source, file, key = tmp_path / "backup", tmp_path / "keys.jsonl", tmp_path / "key"
    key.write_bytes(PASSPHRASE)
    run("export", source, file, exit_code=1)
    backed_up(source, filled().store, PASSPHRASE)
    assert len(exported(source, "--key-file", key)) == 3
    assert "--key-file" in run("export", source, file, exit_code=1)
    assert "omit --at" in run("export", source, file, "--key-file", key, "--at", "1h", exit_code=1)
    (source / "data.bin").write_bytes((source / "data.bin").read_bytes()[:-1])
    run("export", source, file, "--key-file", key, exit_code=1)
    assert not file.exists()


@pytest.mark.long
def test_the_right_to_read_is_enough(s3):
    with program(url := "s3://backups/app") as node:
        node.client.set("order", "tea")
        good = wait_for_backup(node)
        node.client.set("order", "garbage")
    methods = set()
    s3.deny = lambda method, query: methods.add(method)
    assert exported(url, "--at", good) == {"order": "tea"}
    assert methods <= {"GET", "HEAD"}


_WITH_PEAK = """
import re, sys
from raftkv_cli.main import main
main(sys.argv[1:], standalone_mode=False)
print(re.search(r"VmHWM:\\s*(\\d+)", open("/proc/self/status").read())[1])
"""


@pytest.mark.long
@pytest.mark.exhaustive
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_ten_times_the_keys_take_at_most_half_as_much_memory_again(tmp_path):
    peaks = []
    for keys in 50_000, 500_000:
        driver = Driver()
        for first in range(0, keys, 1000):
            driver.write("MSET " + " ".join(f"key{number} {number:0100}" for number in range(first, first + 1000)))
        source = backed_up(tmp_path / str(keys), driver.store)
        command = [sys.executable, "-c", _WITH_PEAK, "backup", "export", str(source), "/dev/null"]
        peaks.append(int(subprocess.check_output(command)))
    assert peaks[1] <= 1.5 * peaks[0]
