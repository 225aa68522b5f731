"""A program that exits without closing its node still uploads its last writes."""

import os
import sys

import pytest

from raftkv.net.loopback import HOST, Ports
from raftkv_bench.systems.s3_server import running_s3
from tests.backup.restored_nodes import run
from tests.waiting import run_program

PROGRAM = """
import sys, time, raftkv
from raftkv.server.backup import uploader
uploader.FINISH_S = 22  # a busy machine starts the child slowly
data, peer, url = sys.argv[1:]
node = raftkv.Node(data, client=None, peer=peer, backup_to=url, backup_log_ms=3_600_000, restore_if_empty=True).start()
while node.status().report.backup_log.index == 0:
    time.sleep(0.02)
print(node.client.incr("runs"))
"""


@pytest.mark.long
@pytest.mark.parametrize(
    ("store", "chain"), [("s3", ""), ("sftp", ""), pytest.param("s3", "simplecache::", marks=pytest.mark.exhaustive)]
)
def test_the_last_writes_are_uploaded_while_the_interpreter_exits(tmp_path, request, monkeypatch, store, chain):
    """Each request to S3 needs a connection and a name lookup here, as after an idle time."""
    server = request.getfixturevalue(store)
    url = f"{chain}s3://backups/app" if store == "s3" else server.url("/")
    if store == "s3":
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://localhost:{server.server_port}")
        connector = '{"use_dns_cache": false, "force_close": true, "keepalive_timeout": null}'
        monkeypatch.setenv("FSSPEC_S3", f'{{"config_kwargs": {{"connector_args": {connector}}}}}')
    for number in "12":
        done = run_program([sys.executable, "-c", PROGRAM, tmp_path / number, f"{HOST}:{Ports.free(1).peer[0]}", url])
        assert "backup_log_incomplete" not in done.stderr
        assert done.stdout.strip() == number


@pytest.mark.long
def test_after_a_change_of_settings_the_last_upload_goes_on_while_it_progresses(tmp_path, s3):
    """The child first lists the store, and that must not use up the time for the upload."""
    program = PROGRAM.replace(", restore_if_empty=True", "")
    ending = """
import os
os.environ["UNRELATED"] = "1"
from raftkv.backup.upload.worker import Worker
Worker.progress_s = property(lambda worker: time.monotonic(), lambda worker, value: None)
uploader.FINISH_S = 0.1
node.client.set("state", "finished")
"""
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    run_program([sys.executable, "-c", program + ending, tmp_path, peer, "s3://backups/app"])
    assert "finished" in run("export", "s3://backups/app")


@pytest.mark.long
def test_the_last_upload_goes_to_the_store_of_the_earlier_ones(tmp_path, s3):
    """The other store has a bucket of the same name."""
    with running_s3() as other:
        ending = f"""
import fsspec
fsspec.config.conf["s3"] = {{"endpoint_url": "http://{HOST}:{other.server_port}"}}
node.client.set("state", "finished")
"""
        peer = f"{HOST}:{Ports.free(1).peer[0]}"
        run_program([sys.executable, "-c", PROGRAM + ending, tmp_path, peer, "s3://backups/app"])
    assert "finished" in run("export", "s3://backups/app")


@pytest.mark.long
def test_a_variable_without_a_name_does_not_prevent_the_last_upload(tmp_path, s3):
    """A script's `env "$UNSET=x"` leaves one, which Python can neither set nor remove."""
    command = [sys.executable, "-c", PROGRAM + 'node.client.set("state", "finished")']
    run_program([*command, tmp_path, f"{HOST}:{Ports.free(1).peer[0]}", "s3://backups/app"], env=os.environ | {"": "x"})
    assert "finished" in run("export", "s3://backups/app")


@pytest.mark.long
def test_an_upload_that_outlasts_the_exit_is_logged_and_not_blamed_on_the_disk(tmp_path, s3):
    """The upload seems to progress, and never ends."""
    program = PROGRAM.replace(", restore_if_empty=True", "")
    ending = """
import os
from raftkv.embedded import run
os.environ["UNRELATED"] = "1"
uploader.LogUploader._progress_s = lambda self: time.monotonic()
uploader.LogUploader._is_unfinished = lambda self: True
run.STOP_SECONDS = 3
"""
    peer = f"{HOST}:{Ports.free(1).peer[0]}"
    done = run_program([sys.executable, "-c", program + ending, tmp_path, peer, "s3://backups/app"])
    assert "backup_log_incomplete" in done.stderr
    assert "StorageError" not in done.stderr
