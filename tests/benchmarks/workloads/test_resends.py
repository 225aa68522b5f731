"""The benchmark of clients that time out and resend."""

import pytest

from raftkv_bench.loads.resending import count_duplicates
from raftkv_bench.systems.raftkv import Raftkv
from raftkv_bench.workloads import resends


def test_each_further_attempt_of_a_job_is_a_duplicate():
    assert count_duplicates([b"job:1:0", b"job:1:2", b"job:1:3", b"job:11:1"]) == 2


@pytest.mark.long
def test_one_job_is_resent_to_a_node_whose_disk_is_slow(tmp_path, monkeypatch):
    monkeypatch.setattr(resends.Burst, "seconds", 1.0)
    figures = resends.run(Raftkv, resends.Burst(0.1, resends.SYNC_S / 2, 60_000), tmp_path)
    assert figures["refused"][0] == 0
    assert figures["duplicates"][0] <= 3
    assert figures["ordinary clients, p99"][0] >= 1_000 * resends.SYNC_S
