"""The benchmark of encryption between nodes runs at a tiny size."""

from unittest.mock import Mock

import pytest

from raftkv_bench.workloads import encryption


@pytest.mark.exhaustive
def test_every_load_gets_a_ratio(tmp_path, monkeypatch):
    monkeypatch.setattr(encryption, "LARGE_BYTES", 200)
    recorder = Mock()
    encryption.measure(tmp_path, recorder, seconds=0.3, pairs=2)
    ratios = [call.args[1] for call in recorder.figure.call_args_list]
    assert len(ratios) == 6
    assert min(ratios) > 0
