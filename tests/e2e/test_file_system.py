"""The file system on real nodes, while nodes and writers are killed."""

import math
import random
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

import raftkv
from raftkv.client import topology
from tests.fs.conftest import blobs, check_storage, noise


def url_of(cluster):
    return "raftkv://" + ",".join(map(cluster.address, cluster.names))


@pytest.mark.long
def test_transfers_are_balanced_and_outlive_the_leader(cluster, monkeypatch):
    """An upload and a download each go on when the leader is killed in the middle. Every node serves chunks."""
    monkeypatch.setattr(topology, "SLOW_S", math.inf)  # else a node that answers late loses its turns

    def served(name):
        info = cluster.redis(name).execute_command("INFO", "stats")
        return int(re.search(r"total_commands_processed\W+(\d+)", str(info))[1])

    fs = raftkv.fs.FileSystem(url_of(cluster), timeout=30, skip_instance_cache=True)
    data, half = noise(16 << 20), 8 << 20
    with fs.open("/f", "wb") as file:
        file.write(data[:half])
        cluster.kill(first := cluster.wait_for_leader())
        file.write(data[half:])
    cluster.start(first)
    cluster.wait_until_equal()
    fs = raftkv.fs.FileSystem(url_of(cluster), timeout=30, skip_instance_cache=True)
    before = [*map(served, cluster.names)]
    assert fs.cat("/f") == data
    assert all(served(name) - count >= 16 for name, count in zip(cluster.names, before, strict=True))
    with fs.open("/f") as file:
        start = file.read(half)
        cluster.kill(cluster.wait_for_leader())
        assert start + file.read() == data


@pytest.mark.exhaustive
def test_files_stay_whole_while_nodes_and_writers_are_killed(cluster):
    """Each directory always holds the files of one commit, and in the end nothing else is stored."""
    from tests.e2e import file_writer

    rng, url = random.Random(), url_of(cluster)
    with raftkv.connect(url, timeout=30) as client:
        fs = raftkv.fs.FileSystem(client.spreading("round-robin"))
        for round_ in range(6):
            command = [sys.executable, str(Path(file_writer.__file__)), url]
            writers = [subprocess.Popen([*command, top], stdout=subprocess.PIPE) for top in ("/a", "/a", "/b")]
            try:
                assert all(writer.stdout.readline() for writer in writers)
                victim = cluster.wait_for_leader() if round_ % 2 else rng.choice(cluster.names)
                cluster.kill(victim)
                for writer in writers:
                    kill_s = time.monotonic() + rng.random() / 2
                    while time.monotonic() < kill_s:
                        fs.checkpoint("/a", "now")
                        files = fs.cat("/a", recursive=True, checkpoint="now")
                        assert files == file_writer.contents("/a", files["/a/0"][:8])
                        fs.delete_checkpoint("/a", "now")
                    writer.kill()
            finally:
                for writer in writers:
                    writer.kill()
                    writer.communicate()
            cluster.start(victim)
            for top in ("/a", "/b"):
                fs.mkdir(f"/round{round_}{top}")
                files = fs.cat(top, recursive=True)
                assert files == file_writer.contents(top, files[f"{top}/0"][:8])
        cluster.wait("all garbage to expire", lambda: len(blobs(client)) == 2 * len(file_writer.SIZES), 60)
        check_storage(client)
    cluster.wait_until_equal()
